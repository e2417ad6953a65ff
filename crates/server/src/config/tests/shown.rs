//! The configuration as the broker prints it.

use super::*;

#[test]
fn the_shown_settings_are_up_to_date() {
    let mut machine = Fake::with_variables(&[("OTTLA_SET_LOG_RETENTION_HOURS", "24")]);
    machine.file = Some(
        b"data = 'a \"b\"'\nlisten = [\n  'both:9092',\n  '127.0.0.1:0'\n]\nwal.max = '1GiB'\n\
          message.max.bytes = 90000000\nmin.insync.replicas = 2\n\n\
          [topics.'orders.eu']\nretention.ms = 1000\ncleanup.policy = 'compact, delete'\n\
          [topics.orders]\npartitions = 6"
            .to_vec(),
    );
    let args = flags(|args| {
        args.config = Some("ottla.toml".into());
        args.advertise = Some("a:1".into());
        args.set = vec!["num.partitions=3".into()];
    });
    let shown = shown(&load(&args, &machine).unwrap());
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/config/shown-config.txt");
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, &shown).unwrap();
    }
    let expected = fs::read_to_string(&path).unwrap();
    assert!(
        shown == expected,
        "differs from {}; if that is right, run UPDATE_DOCS=1 cargo test -p ottla-server settings:\n{shown}",
        path.display(),
    );
}

#[test]
fn the_shown_configuration_is_a_file_with_the_same_meaning() {
    for file in [
        "",
        "data = \"a\\\"\\n\\\\b\"\nadvertise = '[::1]:3'\nwal.max = '1GiB'\n[topics.'a.b']\npartitions = 2\nsegment.ms = 5",
    ] {
        let config = load_file(file, |_| {}).unwrap();
        let again = load_file(&shown(&config), |_| {}).unwrap();
        assert_eq!(
            (&again.data, &again.listen, &again.advertise),
            (&config.data, &config.listen, &config.advertise)
        );
        let effective = |config: &Config| -> Vec<_> {
            describe_broker(&config.settings).map(|it| (it.name, it.value)).collect()
        };
        assert_eq!(effective(&again), effective(&config));
        let topics = |config: &Config| -> Vec<_> {
            let topics = config.topics.iter();
            topics
                .map(|it| (it.name.clone(), it.partitions.as_ref().map(|it| it.value), it.settings.clone()))
                .collect()
        };
        assert_eq!(topics(&again), topics(&config));
    }
}
