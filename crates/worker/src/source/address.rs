//! The settings with which a CDC source connects, in the forms in which people paste them.

use anyhow::{Context, Result, bail, ensure};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use rivven_contract::trim::trim;
use serde_json::Value;

const INVALID: &str = "host is neither a name nor a URL with one server: give host, port, database, user and password as separate settings";

/// Moves the parts of a URL or of `host:port` in the setting `host` to their own settings. No error
/// quotes a value, because the URL may have a password.
pub(super) fn expand(mut config: Value, schemes: [&str; 2]) -> Result<Value> {
    let Some(host) = config["host"].as_str().map(trim) else {
        return Ok(config);
    };
    // An IPv6 address has several colons, and a port only after brackets.
    let has_port = host.starts_with('[') || host.matches(':').count() == 1;
    let url = match host.trim_start_matches("jdbc:") {
        url if url.contains("://") => url.to_owned(),
        _ if has_port => format!("{}://{host}", schemes[0]),
        _ => {
            ensure!(!host.contains([' ', '/', '@', '=', ',']), INVALID);
            config["host"] = host.to_owned().into();
            return Ok(config);
        }
    };
    let url = Url::parse(&url).ok().context(INVALID)?;
    ensure!(
        schemes.contains(&url.scheme()),
        "host is a URL for another kind of server: begin it with {}://, or change connector",
        schemes[0]
    );
    // After a `#` or `/` that is not escaped, a part of the password would be taken for the server.
    let is_cut = url.fragment().is_some() || url.path().contains('@');
    let host = url.host_str().filter(|it| !it.contains([',', '%']));
    ensure!(!is_cut, INVALID);
    let host = host.context(INVALID)?;
    config["host"] = host.trim_matches(['[', ']']).into();
    for (path, value) in parts(&url)? {
        let setting = path.split('.').try_fold(&mut config, |parent, key| {
            (parent.is_object() || parent.is_null()).then(|| &mut parent[key])
        });
        let agrees = |own: &Value| match own.as_str() {
            Some(text) if path != "password" => *own == value || trim(text) == value,
            _ => own.is_null() || *own == value,
        };
        let setting = setting.filter(|it| agrees(it));
        *setting.with_context(|| {
            format!("{path} differs from that in the setting host: remove one of them")
        })? = value.clone();
    }
    Ok(config)
}

/// The settings that a URL has besides its host.
fn parts(url: &Url) -> Result<Vec<(&'static str, Value)>> {
    let mut parts = Vec::from_iter(url.port().map(|port| ("port", port.into())));
    for (name, text) in [
        ("user", url.username()),
        ("password", url.password().unwrap_or_default()),
        ("database", url.path().trim_start_matches('/')),
    ] {
        let text = percent_decode_str(text).decode_utf8().context(INVALID)?;
        parts.extend((!text.is_empty()).then(|| (name, text.into())));
    }
    for (name, text) in url.query_pairs() {
        parts.push(match &*name.to_lowercase() {
"channel_binding" => ("channel_binding", text.into()),
            "user" => ("user", text.into()),
            "password" => ("password", text.into()),
            "sslmode" | "ssl-mode" => ("tls.mode", tls_mode(&text.to_lowercase()).into()),
            "sslrootcert" | "ssl-ca" => ("tls.ca_cert_path", text.into()),
            // An ignored parameter could be one that protects the connection.
            _ => bail!(
                "the URL in host has a parameter other than user, password, sslmode, sslrootcert and channel_binding: remove it, or use the settings under tls"
            ),
        });
    }
    // As in libpq, this names the system's CAs. They sign for anybody, so the host name must be checked.
    let system = ("tls.ca_cert_path", Value::from("system"));
    if parts.contains(&system) {
        let is_weaker = |(name, value): &(&str, Value)| {
            *name == "tls.mode"
                && !matches!(value.as_str(), Some("prefer" | "require" | "verify-full"))
        };
        ensure!(
            !parts.iter().any(is_weaker),
            "the URL in host has sslrootcert=system: set its sslmode to verify-full"
        );
        parts.retain(|part| *part != system && !matches!(part, ("tls.mode", _)));
        parts.push(("tls.mode", "verify-full".into()));
    }
    Ok(parts)
}

/// Translates the names that MySQL's clients use.
fn tls_mode(name: &str) -> &str {
    match name {
        "disabled" => "disable",
        "preferred" => "prefer",
        "required" => "require",
        "verify_identity" => "verify-full",
        other => other,
    }
}

/// The advice after a failed login. It names a password that ends with a line break, as a Secret made from a
/// file does. The break is not removed, because a password can really have one.
pub(super) fn advice(is_refused: bool, password: &str, otherwise: &str) -> String {
    if is_refused && password.ends_with(['\n', '\r']) {
        "the password ends with a line break: remove it".to_owned()
    } else {
        format!("check host, port, {otherwise}")
    }
}
