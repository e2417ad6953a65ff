//! Reads the settings from files, variables and flags. Later sources override earlier ones.

use std::process::{Command, Stdio};

use ottla_text::properties;

use crate::{
    bitnami,
    container::Container,
    findings::Findings,
    redpanda, server_file,
    settings::{Origin, Settings},
};

/// The places where people mount or write a file for the images of Apache and wurstmeister.
const FILES: [&str; 2] = [server_file::USUAL_PATH, "/mnt/shared/config/server.properties"];
/// The script `run` sets this to the length of the usual file before `CUSTOM_INIT_SCRIPT`.
const LINES_BEFORE_INIT_SCRIPT: &str = "OTTLA_LINES_BEFORE_INIT_SCRIPT";
const SECRETS: &str = "/etc/kafka/secrets";

/// The command that starts the broker.
#[derive(Clone, Copy)]
pub enum Entry<'a> {
    /// The entry script of an image.
    Launch,
    /// `kafka-server-start.sh`, with its arguments.
    ServerStart(&'a [String]),
    /// `redpanda start`, with its flags.
    Redpanda(&'a [String]),
}

pub fn read(container: &Container, entry: Entry<'_>, findings: &mut Findings) -> Settings {
    let mut reader = Reader { container, findings, settings: Settings::default() };
    match entry {
        Entry::Launch => {
            redpanda::report_unread_file(container, reader.findings);
            reader.read_container();
        }
        Entry::ServerStart(arguments) => {
            // Other images write the variables into the file in an earlier step. Strimzi's, whose commands have relative
            // paths, ignores them.
            if bitnami::is_expected(container) || arguments.first().is_some_and(|path| path.starts_with('/'))
            {
                reader.read_container();
            }
            reader.read_arguments(arguments);
        }
        Entry::Redpanda(flags) => return redpanda::read(container, flags, findings),
    }
    reader.settings
}

struct Reader<'a> {
    container: &'a Container,
    findings: &'a mut Findings,
    settings: Settings,
}

impl Reader<'_> {
    fn read_container(&mut self) {
        let container = self.container;
        for path in FILES.into_iter().chain([bitnami::OWN_FILE]).filter(|path| container.has(path)) {
            self.read_file(path);
        }
        for (variable, name, value) in bitnami::settings(container, self.findings) {
            self.set_from_variable(variable, &name, value);
        }
        for (variable, value) in container.variables().filter(|(name, value)| is_setting(name, value)) {
            if !bitnami::overrides(container, variable) {
                self.read_variable(variable, value);
            }
        }
        // wurstmeister's image runs that script after it has written the variables into the file.
        if let Some(lines) = container.variable(LINES_BEFORE_INIT_SCRIPT).and_then(|it| it.parse().ok()) {
            self.read_file_after(server_file::USUAL_PATH, lines);
        }
        if let Some(path) = bitnami::mounted_file(container) {
            self.read_file(&path);
        }
    }

    fn read_file(&mut self, path: &str) {
        self.read_file_after(path, 0);
    }

    fn read_file_after(&mut self, path: &str, skipped_lines: usize) {
        let Some(text) = self.findings.require(self.container.read(path)) else { return };
        let text = server_file::without_generated_part(&text);
        let origin = |line| Origin::File { path: path.into(), line };
        match properties::parse(&text) {
            Ok(all) => all
                .into_iter()
                .filter(|it| it.line > skipped_lines)
                .for_each(|it| self.settings.set(&it.name, it.value, origin(it.line))),
            Err(error) => self.refuse_escape(&origin(error.line)),
        }
    }

    fn read_variable(&mut self, variable: &str, value: &str) {
        let name = setting_name(variable.strip_prefix("KAFKA_").unwrap_or(variable));
        let origin = Origin::Variable(variable.into());
        let secret = format!("{SECRETS}/{value}");
        match name.rsplit_once('.') {
            Some((store @ ("ssl.keystore" | "ssl.truststore"), "filename")) => {
                self.settings.set(&format!("{store}.location"), secret, origin);
            }
            Some((store @ ("ssl.keystore" | "ssl.truststore" | "ssl.key"), "credentials")) => {
                // Files in PEM need no password, so a missing file is no fault yet.
                if let Ok(password) = self.container.read_secret(&secret) {
                    self.set_from_variable(variable, &format!("{store}.password"), &password);
                }
            }
            _ => self.set_from_variable(variable, &name, value),
        }
    }

    /// The images copy a value into a properties file, so Java's escapes count.
    fn set_from_variable(&mut self, variable: &str, name: &str, value: &str) {
        let origin = Origin::Variable(variable.into());
        let Some(value) = self.findings.require(with_command_output(self.container, value)) else { return };
        let line = value.replace('\r', "").replace("\\\n", "").replace('\n', "\\n");
        match properties::parse(&format!("name={line}")) {
            Ok(mut parsed) => {
                self.settings.set(name, parsed.pop().map(|it| it.value).unwrap_or_default(), origin)
            }
            Err(_) => self.refuse_escape(&origin),
        }
    }

    fn read_arguments(&mut self, arguments: &[String]) {
        const USAGE: &str = "write kafka-server-start.sh FILE [--override NAME=VALUE]...";
        let Some((path, rest)) = arguments.split_first() else { return self.findings.refuse(USAGE.into()) };
        self.read_file(path);
        let mut words = rest.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let assignment =
                if word == "--override" { words.next() } else { word.strip_prefix("--override=") };
            // The message leaves out the word, which could be a part of a password.
            let Some((name, value)) = assignment.and_then(|it| it.split_once('=')) else {
                return self.findings.refuse(USAGE.into());
            };
            self.settings.set(name, value, Origin::Flag(format!("--override {name}")));
        }
    }

    fn refuse_escape(&mut self, origin: &Origin) {
        self.findings.refuse(format!(
            "{origin}: \\u must be followed by four hexadecimal digits; write \\\\ for a backslash"
        ));
    }
}

/// The setting that a variable gives, with or without Bitnami's prefix.
pub fn setting_of(variable: &str, value: &str) -> Option<String> {
    let plain = variable.strip_prefix("KAFKA_").filter(|_| is_setting(variable, value));
    bitnami::setting_of(variable).or(plain.map(setting_name))
}

fn is_setting(variable: &str, value: &str) -> bool {
    let Some(name) = variable.strip_prefix("KAFKA_") else { return false };
    // Kubernetes describes each service whose name begins with kafka in such variables.
    let is_of_service = value.starts_with("tcp://")
        || variable.ends_with("_SERVICE_HOST")
        || variable.contains("_SERVICE_PORT")
        || variable.split_once("_PORT_").is_some_and(|(_, rest)| rest.contains("_TCP"));
    let is_for_scripts = ["VERSION", "HOME"].contains(&name)
        || variable.ends_with("_OPTS")
        || ["JMX_", "LOG4J_", "TOOLS_LOG4J_", "CREATE_TOPICS"].iter().any(|start| name.starts_with(start));
    !is_of_service && !is_for_scripts && !bitnami::is_own_variable(name)
}

/// One underscore stands for a dot, two for an underscore, and three for a hyphen.
fn setting_name(variable: &str) -> String {
    variable.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

/// Replaces wurstmeister's placeholders, such as `_{PORT_COMMAND}`, with the output of the command in that variable.
fn with_command_output(container: &Container, value: &str) -> Result<String, String> {
    let mut value = value.to_owned();
    for variable in ["HOSTNAME_COMMAND", "PORT_COMMAND"] {
        let placeholder = format!("_{{{variable}}}");
        let Some(command) = container.variable(variable).filter(|_| value.contains(&placeholder)) else {
            continue;
        };
        let output = Command::new("bash").args(["-c", command]).stderr(Stdio::inherit()).output().ok();
        let output = output.filter(|it| it.status.success() && !it.stdout.trim_ascii().is_empty());
        let output = output.ok_or(format!(
            "{variable} failed or printed nothing: write the value instead of {placeholder}"
        ))?;
        value = value.replace(&placeholder, String::from_utf8_lossy(&output.stdout).trim());
    }
    Ok(value)
}
