//! The headers of a login, for the fuzz target `texts`.

/// Whether the values of these headers have both a session and a password.
pub fn has_credentials([host, cookie, authorization]: [&[u8]; 3]) -> bool {
    let has_password = super::parse_basic(&String::from_utf8_lossy(authorization)).is_some();
    let request = hyper::Request::builder().header("host", host).header("cookie", cookie).body(());
    request.is_ok_and(|it| super::cookie::tokens(&it.into_parts().0).count() > 0) && has_password
}
