//! Certificates, logins and ACLs.

use super::*;

const REPLACE: &str = "Replace the file of ssl.keystore.location. Ottla needs no restart.";

rows! {
    CERTIFICATE_EXPIRES {
        code: "certificate-expires",
        severity: Warning,
        meaning: "a listener's certificate expires within 30 days",
        what: "A certificate expires soon.",
        why: "Clients will then refuse to connect to this listener.",
        fix: REPLACE,
        found_after_start: true,
        continues_as: &[ReplacedBy(&CERTIFICATE_EXPIRED)],
        console_kind: Some("certificate"),
        doctor_check: Some(DoctorCheck::Certificate),
        judged_by_doctor: true,
    }
    CERTIFICATE_EXPIRED {
        code: "certificate-expired",
        severity: Problem,
        meaning: "a listener's certificate has expired",
        what: "A certificate has expired.",
        why: "Clients refuse to connect to this listener.",
        fix: REPLACE,
        found_after_start: true,
        console_kind: Some("certificate"),
        doctor_check: Some(DoctorCheck::Certificate),
        judged_by_doctor: true,
    }
    CLIENT_AUTHORITY_EXPIRED {
        code: "client-authority-expired",
        severity: Warning,
        meaning: "a certificate authority in a listener's truststore has expired",
        what: "A certificate authority of clients has expired.",
        why: "Like Kafka, the listener still accepts the certificates that this authority signs.",
        fix: "Renew the authority's certificate, or remove it from ssl.truststore.location. The broker needs no \
              restart.",
        found_after_start: true,
    }
    FAILED_LOGINS {
        code: "failed-logins",
        severity: Note,
        meaning: "a password or a token is wrong (10 minutes)",
        what: "Logins fail.",
        why: "A client has a wrong password or token, or somebody is guessing.",
        fix: "The broker's log has the addresses. List the users:",
        found_after_start: false,
        command: Command::client("ottla user list"),
        ends_after: AFTER_REFUSAL,
    }
    ACL_DENIES_ALL {
        code: "acl-denies-all",
        severity: Warning,
        meaning: "an ACL denies all topics or all groups to everybody, as after a repair, or a restore from a damaged \
                  backup",
        what: "An ACL denies everything to all users.",
        why: "Only super users have access. A repair or a restore adds such ACLs if others may be lost.",
        fix: "As a super user, compare `ottla acl list` with what it should be, correct it, and then remove the Deny:",
        found_after_start: true,
        command: Command::client(
            "ottla acl remove --deny --user '*' --host '*' --operation all --topic '*' --group '*' --transactional-id '*' --cluster",
        ),
    }
    SECURED_DATA_OPEN {
        code: "secured-data-open",
        severity: Warning,
        meaning: "the broker requires no authentication, and its data is marked as secured, or has no mark but has \
                  Denies that the broker does not check",
        what: "The broker serves secured data without authentication.",
        why: "Everyone who can connect may be able to read all records, and to change the password of any user.",
        fix: "Restart the broker with the configuration that requires authentication. If the data needs no protection, \
              start it once with --set secured.data=forget.",
        found_after_start: true,
    }
    ANONYMOUS_ACCESS {
        code: "anonymous-access",
        severity: Note,
        meaning: "some listeners require authentication, but another admits everyone, and a setting lets `ANONYMOUS` \
                  pass",
        what: "Clients can avoid the login.",
        why: "A listener requires none, and a setting gives its clients permissions. They may be able to change users \
              too.",
        fix: "Unless only trusted programs reach that address, require a login there too.",
        found_after_start: false,
    }
    ACL_NEVER_MATCHES {
        code: "acl-never-matches",
        severity: Warning,
        meaning: "a stored ACL can match no request, or allows a network and comes from an import",
        what: "A permission (ACL) matches no request.",
        why: "Such a Deny protects nothing, and such an Allow grants nothing.",
        fix: "Add the rule that was meant, and remove a wrong one with `ottla acl remove`. To see all rules:",
        found_after_start: true,
        command: Command::client("ottla acl list"),
    }
    CERTIFICATE_NOT_RENEWED {
        code: "certificate-not-renewed",
        severity: Warning,
        meaning: "the files of `ottla init` are unusable, or the clock is too doubtful for a renewal",
        what: "The broker cannot renew its certificate.",
        why: "Clients refuse a certificate that has expired or lacks the broker's name.",
        fix: "Correct the fault that the broker names. Its log has it after \"cannot renew\". The broker needs ca.crt, \
              ca.key and a valid names.txt beside broker.pem, and must be able to write there. It tries again every \
              minute.",
        found_after_start: false,
        doctor_check: Some(DoctorCheck::Certificate),
    }
    CERTIFICATE_NOT_RELOADED {
        code: "certificate-not-reloaded",
        severity: Warning,
        meaning: "the files of a listener's key or certificates have become unusable",
        what: "A listener keeps its certificates, because their files cannot be used.",
        why: "The old certificate will expire, and the next start will fail.",
        fix: "Correct the files. They are read again within seconds.",
        found_after_start: false,
        doctor_check: Some(DoctorCheck::Certificate),
    }
    TOKEN_KEYS_MISSING {
        code: "token-keys-missing",
        severity: Problem,
        meaning: "a listener with OAUTHBEARER has no keys of the identity provider",
        what: "The broker has no keys of the identity provider.",
        why: "It refuses all clients with tokens (OAUTHBEARER).",
        fix: "Check sasl.oauthbearer.jwks.endpoint.url, and that this machine reaches it.",
        found_after_start: true,
    }
    TOKEN_KEYS_OUTDATED {
        code: "token-keys-outdated",
        severity: Warning,
        meaning: "it has keys, but cannot read them again",
        what: "The broker cannot read the keys of the identity provider again.",
        why: "It refuses tokens with a new key, and accepts tokens with a withdrawn one.",
        fix: TOKEN_KEYS_MISSING.fix,
        found_after_start: false,
        continues_as: &[ReplacedBy(&TOKEN_KEYS_MISSING)],
    }
}
