//! The precautions of a repair show until the operator follows the advice.

use std::fs;

use rustix::process::Signal;

use crate::{cli::shell::Shell, http::web::Web, serve::process::dir};

const FLAGS: [&str; 3] = [
    "--data=data",
    "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--set=super.users=User:ANONYMOUS",
];

#[test]
fn the_precautions_of_a_repair_show_until_they_are_lifted() {
    let web = Web::start_in(dir(), &FLAGS);
    let shell = Shell::new(web.broker.addresses[0]);
    let data = web.dir.path().join("data");
    shell.check("ottla topic create orders >/dev/null", "");
    shell.check("ottla acl add --user eve --operation read --topic orders >/dev/null", "");
    web.broker.stop(Signal::TERM);
    fs::remove_file(data.join("state.db")).unwrap();
    shell.check(&format!("ottla storage repair --yes {data:?} >/dev/null 2>&1"), "");

    let web = Web::start_in(web.dir, &FLAGS);
    let shell = Shell::new(web.broker.addresses[0]);
    for code in ["topic-deletes-nothing", "acl-denies-all"] {
        let command = || {
            let findings = web.get("/api/v1/findings");
            let finding =
                findings["items"].as_array().unwrap().iter().find(|it| it["kind"] == code.replace('-', "_"));
            finding.map(|it| it["command"].as_str().unwrap().to_owned())
        };
        let rest = match code {
            "acl-denies-all" => "--yes",
            _ => "&& ottla topic alter orders --set cleanup.policy=delete --yes",
        };
        let output = shell.run(&format!("{} {rest}", command().expect(code)));
        assert_eq!(command(), None, "{output}");
    }
}
