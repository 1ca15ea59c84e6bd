//! Reads and writes annotations as typed values. Users can write any of them, so one that cannot be
//! decoded counts as absent.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

use chrono::{DateTime, SecondsFormat, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub struct Annotation<E> {
    pub key: &'static str,
    encoding: PhantomData<fn() -> E>,
}

pub trait Encoding {
    const NAME: &str;
    type Stored: ?Sized;
    type Loaded<'a>;

    fn encode(value: &Self::Stored) -> String;

    fn decode(text: Option<&String>) -> Self::Loaded<'_>;
}

pub struct Text;
/// An empty value counts as absent.
pub struct NonEmpty;
pub struct Flag;
pub struct Time;
pub struct Number<T>(PhantomData<T>);
pub struct Json<T = ()>(PhantomData<T>);

impl Encoding for Text {
    const NAME: &str = "text";
    type Stored = str;
    type Loaded<'a> = Option<&'a String>;

    fn encode(value: &str) -> String {
        value.to_owned()
    }

    fn decode(text: Option<&String>) -> Option<&String> {
        text
    }
}

impl Encoding for NonEmpty {
    const NAME: &str = Text::NAME;
    type Stored = str;
    type Loaded<'a> = Option<&'a String>;

    fn encode(value: &str) -> String {
        value.to_owned()
    }

    fn decode(text: Option<&String>) -> Option<&String> {
        text.filter(|it| !it.is_empty())
    }
}

impl Encoding for Flag {
    const NAME: &str = "`true`";
    type Stored = bool;
    type Loaded<'a> = bool;

    fn encode(value: &bool) -> String {
        value.to_string()
    }

    fn decode(text: Option<&String>) -> bool {
        text.is_some_and(|it| it == "true")
    }
}

impl Encoding for Time {
    const NAME: &str = "RFC 3339";
    type Stored = (DateTime<Utc>, SecondsFormat);
    type Loaded<'a> = Option<DateTime<Utc>>;

    fn encode((time, precision): &Self::Stored) -> String {
        time.to_rfc3339_opts(*precision, true)
    }

    fn decode(text: Option<&String>) -> Option<DateTime<Utc>> {
        Some(DateTime::parse_from_rfc3339(text?).ok()?.to_utc())
    }
}

impl<T: FromStr + ToString> Encoding for Number<T> {
    const NAME: &str = "number";
    type Stored = T;
    type Loaded<'a> = Option<T>;

    fn encode(value: &T) -> String {
        value.to_string()
    }

    fn decode(text: Option<&String>) -> Option<T> {
        text?.parse().ok()
    }
}

impl<T: Serialize + DeserializeOwned> Encoding for Json<T> {
    const NAME: &str = "JSON";
    type Stored = T;
    type Loaded<'a> = Option<T>;

    /// The detour sorts the fields. Their order is part of the hashes of objects and pod templates.
    fn encode(value: &T) -> String {
        json!(value).to_string()
    }

    fn decode(text: Option<&String>) -> Option<T> {
        serde_json::from_str(text?).ok()
    }
}

impl<E> Annotation<E> {
    pub(super) const fn new(key: &'static str) -> Self {
        Self {
            key,
            encoding: PhantomData,
        }
    }

    pub(crate) const fn holding<T>(self) -> Annotation<Json<T>> {
        Annotation::new(self.key)
    }
}

impl<E: Encoding> Annotation<E> {
    /// Returns the annotations of a merge patch that sets this one, or removes it.
    pub(crate) fn patch(self, value: Option<&E::Stored>) -> Value {
        json!({ self.key: value.map(E::encode) })
    }
}

impl<E> Clone for Annotation<E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<E> Copy for Annotation<E> {}

impl<E> fmt::Display for Annotation<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key)
    }
}

/// The annotations of an object, typed or as JSON.
pub trait Annotations {
    fn text(&self, key: &str) -> Option<&String>;

    /// In JSON, `None` becomes the null that removes an annotation in a merge patch.
    fn set_text(&mut self, key: &str, text: Option<String>);

    fn load<E: Encoding>(&self, annotation: Annotation<E>) -> E::Loaded<'_> {
        E::decode(self.text(annotation.key))
    }

    /// Returns true if the annotation is there, with any value.
    fn has<E>(&self, annotation: Annotation<E>) -> bool {
        self.text(annotation.key).is_some()
    }

    fn store<E: Encoding>(&mut self, annotation: Annotation<E>, value: &E::Stored) {
        self.set_text(annotation.key, Some(E::encode(value)));
    }

    fn store_any<E: Encoding>(&mut self, annotation: Annotation<E>, value: Option<&E::Stored>) {
        if let Some(value) = value {
            self.store(annotation, value);
        }
    }

    fn erase<E>(&mut self, annotation: Annotation<E>) {
        self.set_text(annotation.key, None);
    }
}

impl Annotations for BTreeMap<String, String> {
    fn text(&self, key: &str) -> Option<&String> {
        self.get(key)
    }

    fn set_text(&mut self, key: &str, text: Option<String>) {
        match text {
            Some(text) => self.insert(key.to_owned(), text),
            None => self.remove(key),
        };
    }
}

impl Annotations for ObjectMeta {
    fn text(&self, key: &str) -> Option<&String> {
        self.annotations.as_ref()?.get(key)
    }

    fn set_text(&mut self, key: &str, text: Option<String>) {
        self.annotations.get_or_insert_default().set_text(key, text);
    }
}

impl Annotations for Value {
    fn text(&self, key: &str) -> Option<&String> {
        match self.get(key)? {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    fn set_text(&mut self, key: &str, text: Option<String>) {
        self[key] = json!(text);
    }
}
