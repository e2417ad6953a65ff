//! The outage program, with `ottla-client` as its only client.

fn main() -> std::process::ExitCode {
    outage::main(&[])
}
