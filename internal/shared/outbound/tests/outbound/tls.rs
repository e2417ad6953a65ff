//! Files with trusted authorities.

use ottla_outbound::trusted;

fn check(bytes: &[u8]) -> Result<usize, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    trusted(Some(file.path())).map(|roots| roots.len()).map_err(|error| error.to_string())
}

#[test]
fn files_work_as_people_save_them() {
    let pem = rcgen::generate_simple_self_signed(["a".into()]).unwrap().cert.pem();
    let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!([check(windows.as_bytes()), check(&utf16)], [Ok(1), Ok(1)]);
    assert_eq!(check(pem.trim_end().repeat(2).as_bytes()), Ok(2));
    for end in ["", "\\r\\n", " \\\n  "] {
        assert_eq!(check(pem.replace('\n', end).as_bytes()), Ok(1), "{end:?}");
    }
    assert_eq!(check(pem.replace("CERTIFICATE", "X509 CERTIFICATE").as_bytes()), Ok(1));
    let damaged = pem.replacen("MII", "%", 1);
    assert_eq!(check(format!("# -------\n{damaged}{pem}").as_bytes()), Ok(1));
}

#[test]
fn errors_name_the_cause_without_the_text() {
    for (bytes, cause) in [
        (&b"secret"[..], "no certificate"),
        (b"-----BEGIN CERTIFICATE-----\nsecret", "damaged or incomplete"),
        (b"-----BEGIN CERTIFICATE-----\nsecretAA\n-----END CERTIFICATE-----", "no certificate"),
        (b"\xfe\xed\xfe\xed\0secret", "keystore is damaged"),
        (&vec![0; (16 << 20) + 1], "larger than 16 MiB"),
    ] {
        let error = check(bytes).unwrap_err();
        assert!(error.contains(cause) && !error.contains("secret"), "{error}");
    }
}
