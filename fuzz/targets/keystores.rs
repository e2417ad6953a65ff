//! Files with keys and certificates: JKS, PKCS #12, PEM and DER.

#![no_main]

use ottla_fuzz_checks::keystores;

libfuzzer_sys::fuzz_target!(|data: &[u8]| keystores::check_keystore(data));
