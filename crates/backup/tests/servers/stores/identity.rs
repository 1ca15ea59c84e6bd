//! Stand-ins for STS, the Pod Identity agent, Entra and the three metadata servers.

use chrono::{Duration, Utc};
use hyper::Response;
use hyper::http::request::Parts;
use serde_json::json;

use crate::bucket::{Answer, SECRET, fields};

pub const ROLE: &str = "arn:aws:iam::111122223333:role/backup";
pub const CLIENT: &str = "00000000-0000-0000-0000-000000000001";
/// What Kubernetes gives a pod, and what the identity servers give for it.
pub const POD_TOKEN: &str = "token-of-the-pod";
pub const TOKEN: &str = "token-of-the-cloud";
pub const TEMPORARY_KEY: &str = "ASIAEXAMPLE";

pub fn header<'a>(head: &'a Parts, name: &str) -> &'a str {
    head.headers
        .get(name)
        .map_or("", |value| value.to_str().unwrap())
}

pub fn reply(status: u16, body: String) -> Answer {
    Response::builder()
        .status(status)
        .body(body.into())
        .unwrap()
}

/// Repeats a secret, as the errors of clouds do.
pub fn error(status: u16, code: &str) -> Answer {
    reply(
        status,
        format!("<Error><Code>{code}</Code><Message>Not with {SECRET}</Message></Error>"),
    )
}

pub fn answer(head: &Parts, body: &[u8]) -> Answer {
    let given = fields(head.uri.query().map_or(body, str::as_bytes));
    let has = |name: &str, value: &str| given.get(name).is_some_and(|given| given == value);
    let expires = Utc::now() + Duration::hours(1);
    let aws = json!({ "AccessKeyId": TEMPORARY_KEY, "SecretAccessKey": SECRET, "Token": TOKEN, "Expiration": expires });
    let oauth = json!({ "access_token": TOKEN, "expires_in": 3600, "expires_on": expires.timestamp().to_string() });
    let has_session = header(head, "x-aws-ec2-metadata-token") == "session";
    let granted = match (head.method.as_str(), head.uri.path()) {
        ("POST", "/")
            if has("Action", "AssumeRoleWithWebIdentity")
                && has("RoleArn", ROLE)
                && has("WebIdentityToken", POD_TOKEN) =>
        {
            format!(
                "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
             <AccessKeyId>{TEMPORARY_KEY}</AccessKeyId><SecretAccessKey>{SECRET}</SecretAccessKey>\
             <SessionToken>{TOKEN}</SessionToken><Expiration>{expires:?}</Expiration>\
             </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
            )
        }
        ("POST", "/") => return error(403, "AccessDenied"),
        ("GET", "/v1/credentials") if header(head, "authorization") == POD_TOKEN => aws.to_string(),
        ("PUT", "/latest/api/token")
            if head
                .headers
                .contains_key("x-aws-ec2-metadata-token-ttl-seconds") =>
        {
            "session".to_owned()
        }
        ("GET", "/latest/meta-data/iam/security-credentials/") if has_session => "node".to_owned(),
        ("GET", "/latest/meta-data/iam/security-credentials/node") if has_session => {
            aws.to_string()
        }
        ("GET", "/computeMetadata/v1/instance/service-accounts/default/token")
            if header(head, "metadata-flavor") == "Google" =>
        {
            oauth.to_string()
        }
        ("GET", "/metadata/identity/oauth2/token")
            if header(head, "metadata") == "true" && has("client_id", CLIENT) =>
        {
            oauth.to_string()
        }
        ("POST", "/tenant/oauth2/v2.0/token") => {
            let is_proven = has("client_assertion", POD_TOKEN) || has("client_secret", SECRET);
            if !(is_proven
                && has("client_id", CLIENT)
                && has("scope", "https://storage.azure.com/.default"))
            {
                let refusal = json!({ "error": "unauthorized_client", "error_codes": [700_016], "error_description": POD_TOKEN });
                return reply(400, refusal.to_string());
            }
            oauth.to_string()
        }
        _ => return reply(401, String::new()),
    };
    reply(200, granted)
}
