//! The causes that the server measures.

use ottla_storage::conditions::{Cause, Severity};

const REPLACE: &str = "Replace the file of ssl.keystore.location. The broker needs no restart.";

pub(super) static CERTIFICATE_EXPIRES: Cause = Cause {
    code: "certificate-expires",
    severity: Severity::Warning,
    what: "A certificate expires soon.",
    why: "Clients will then refuse to connect to this listener.",
    fix: REPLACE,
    command: None,
    ends_after: None,
};
pub(super) static CERTIFICATE_EXPIRED: Cause = Cause {
    code: "certificate-expired",
    severity: Severity::Problem,
    what: "A certificate has expired.",
    why: "Clients refuse to connect to this listener.",
    fix: REPLACE,
    command: None,
    ends_after: None,
};
pub(super) static OPEN_FILES: Cause = Cause {
    code: "open-files",
    severity: Severity::Warning,
    what: "The broker is running out of files.",
    why: "At the open-file limit, it can neither accept connections nor open segments.",
    fix: "Raise the hard limit (ulimit -Hn, or LimitNOFILE), and restart the broker.",
    command: None,
    ends_after: None,
};
