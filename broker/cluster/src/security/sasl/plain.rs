//! The message of PLAIN (RFC 4616).

/// Parses the user name and password from `[AUTHZID] NUL NAME NUL PASSWORD`.
///
/// # Errors
/// Describes why the message is malformed.
pub fn read(message: &[u8]) -> Result<(&str, &[u8]), String> {
    let parts: Vec<&[u8]> = message.split(|byte| *byte == 0).collect();
    let [authzid, user, password] = parts[..] else {
        let count = parts.len();
        return Err(format!("the message has {count} parts, expected 3"));
    };
    let user = std::str::from_utf8(user).map_err(|_| "the user name is not valid UTF-8")?;
    if user.is_empty() || password.is_empty() {
        return Err("the user name or password is empty".to_owned());
    }
    if !authzid.is_empty() && authzid != user.as_bytes() {
        return Err(format!(
            "the authorization id differs from the user name {user}"
        ));
    }
    Ok((user, password))
}
