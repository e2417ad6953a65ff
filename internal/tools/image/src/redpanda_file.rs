//! Takes Redpanda's `redpanda.yaml` apart. `redpanda` judges its properties.

use crate::{
    findings::Findings,
    yaml::{Property, Value},
};

/// The sections for Redpanda's own clients, and for a part that Ottla lacks.
const OTHER_SECTIONS: [&str; 5] =
    ["audit_log_client", "pandaproxy", "pandaproxy_client", "rpk", "schema_registry_client"];
/// The addresses of parts that Ottla lacks.
const OTHER_ADDRESSES: [&str; 3] = ["admin", "advertised_rpc_api", "rpc_server"];

#[derive(Default)]
pub struct NodeFile {
    /// Each address in the form of the flag that replaces it, with that flag.
    pub addresses: Vec<(&'static str, String)>,
    /// The other contents of the sections `redpanda` and `schema_registry`.
    pub properties: Vec<Property>,
    /// The properties outside the known sections.
    pub strays: Vec<Property>,
}

impl NodeFile {
    pub fn new(path: &str, sections: Vec<Property>, findings: &mut Findings) -> Self {
        let mut file = Self::default();
        for section in sections {
            match (section.name.as_str(), section.value) {
                ("redpanda" | "schema_registry", Value::Mapping(all)) => {
                    all.into_iter().for_each(|it| file.add(path, it, findings));
                }
                (name, _) if OTHER_SECTIONS.contains(&name) => {}
                (_, value) => file.strays.push(Property { value, ..section }),
            }
        }
        file
    }

    fn add(&mut self, path: &str, property: Property, findings: &mut Findings) {
        let (flag, usual_port) = match property.name.as_str() {
            "kafka_api" => ("--kafka-addr", "9092"),
            "advertised_kafka_api" => ("--advertise-kafka-addr", "9092"),
            "schema_registry_api" => ("--schema-registry-addr", "8081"),
            name if OTHER_ADDRESSES.contains(&name) => return,
            _ => return self.properties.push(property),
        };
        let listeners = match property.value {
            Value::Null => Vec::new(),
            Value::List(all) => all,
            only => vec![only],
        };
        for listener in listeners {
            let found = address(&listener, usual_port)
                .map_err(|why| format!("{path}:{}: {} {why}", property.line, property.name));
            self.addresses.extend(findings.require(found).map(|it| (flag, it)));
        }
    }
}

fn address(listener: &Value, usual_port: &str) -> Result<String, &'static str> {
    const FORM: &str = "takes only listeners with a name, an address and a port";
    let Value::Mapping(fields) = listener else { return Err(FORM) };
    let mut name = "PLAINTEXT";
    let mut host = "0.0.0.0";
    let mut port = usual_port;
    for field in fields {
        match (field.name.as_str(), &field.value) {
            (_, Value::Null) => {}
            ("name", Value::Text(text)) if text.is_empty() => {}
            ("name", Value::Text(text)) => name = text,
            ("address", Value::Text(text)) => host = text,
            ("port", Value::Text(text)) => port = text,
            ("authentication_method", Value::Text(text)) if text == "none" => {}
            ("authentication_method", _) => {
                return Err(
                    "has an authentication_method, which Ottla cannot honour. For SASL on all listeners, use enable_sasl instead",
                );
            }
            _ => return Err(FORM),
        }
    }
    Ok(if host.contains(':') {
        format!("{name}://[{host}]:{port}")
    } else {
        format!("{name}://{host}:{port}")
    })
}
