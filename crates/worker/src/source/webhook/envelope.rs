//! Wraps a body and chosen headers in JSON, because the broker's protocol cannot publish headers.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, CONTENT_ENCODING, HeaderName};
use rivven_contract::trim::trim;
use serde::Serialize;
use serde_json::value::RawValue;

use super::config::{Config, header_name};

pub(super) struct Envelope {
    names: Vec<HeaderName>,
}

#[derive(Serialize)]
struct Wrapped<'a> {
    headers: BTreeMap<&'a str, String>,
    #[serde(flatten)]
    body: Body<'a>,
}

#[derive(Serialize)]
enum Body<'a> {
    #[serde(rename = "body")]
    Json(&'a RawValue),
    #[serde(rename = "body_text")]
    Text(&'a str),
    #[serde(rename = "body_base64")]
    Bytes(String),
}

impl Envelope {
    /// Returns `None` if the source keeps no headers.
    pub(super) fn new(config: &Config) -> Result<Option<Self>> {
        let mut names = vec![CONTENT_ENCODING];
        for name in &config.keep_headers {
            let name = header_name("an entry of keep_headers", name)?;
            ensure!(
                name != AUTHORIZATION
                    && config
                        .token_header
                        .as_deref()
                        .is_none_or(|it| name != trim(it)),
                "keep_headers would show the sender's login to every reader: remove {name}"
            );
            names.push(name);
        }
        Ok((!config.keep_headers.is_empty()).then_some(Self { names }))
    }

    pub(super) fn wrap(&self, headers: &HeaderMap, body: &[u8]) -> serde_json::Result<Vec<u8>> {
        let present = self.names.iter().filter(|name| headers.contains_key(*name));
        let headers = present.map(|name| {
            let values = headers.get_all(name).iter();
            let values = values.map(|value| String::from_utf8_lossy(value.as_bytes()));
            (name.as_str(), values.collect::<Vec<_>>().join(", "))
        });
        // In JSON, another control character takes six bytes.
        let is_text = |byte| matches!(byte, b' '..|b'\t'| b'\r' | b'\n');
        let body = match str::from_utf8(body) {
            Ok(text) if text.bytes().all(is_text) => {
                let json = text.trim_start_matches('\u{feff}');
                serde_json::from_str(json).map_or(Body::Text(text), Body::Json)
            }
            _ => Body::Bytes(BASE64_STANDARD.encode(body)),
        };
        let headers = headers.collect();
        serde_json::to_vec(&Wrapped { headers, body })
    }
}
