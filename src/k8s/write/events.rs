//! Records an Event for every transition and step. A repeated Event increases a count. After a
//! burst, similar Events are aggregated on the object, or on the cluster if many objects have them.

use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::{self, EventSeries};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::runtime::events::{Event, EventType};
use kube::{Api, Resource};
use rivven_fsm::Phase;
use rivven_fsm::status::{Reason, Status};
use serde_json::json;
use tokio::time::Instant;
use tracing::warn;

use super::event_correlator::{Recorded, Similar, Sum, Text, Written};
use super::executor::Executor;
use crate::errors::cause;

/// The API server's limit on the note of an event, in bytes.
pub(crate) const NOTE_LIMIT: usize = 1024;
/// The number of similar Events from the objects of one cluster before they are aggregated.
const GROUP_BURST: u32 = 10;
/// The corresponding limit for one object.
const OBJECT_BURST: u32 = 25;
const FLUSH_DELAY: Duration = Duration::from_secs(5);
/// These are about the state or the settings of the object's cluster.
const OF_CLUSTER: [Reason; 5] = [
    Reason::ClusterNotReady,
    Reason::ClusterStopped,
    Reason::ClusterTerminating,
    Reason::BrokerUnreachable,
    Reason::SettingIgnored,
];

impl Executor {
    /// Records a phase transition. A failed write is only logged, so that it blocks no reconcile.
    /// Similar Events of many objects are aggregated on `group`.
    pub(crate) async fn record_transition<K>(
        &self,
        object: &K,
        group: Option<&ObjectReference>,
        from: Option<Phase>,
        status: &Status,
        is_warning: bool,
    ) where
        K: Resource<DynamicType = ()>,
    {
        let type_ = if is_warning {
            EventType::Warning
        } else {
            EventType::Normal
        };
        // A normal change of phase is named after its cause, and not after a risk that was there before it.
        let reason = match status.cause() {
            cause if !is_warning && cause != Reason::AsWanted => cause,
            _ => status.reason(),
        };
        let from = from.map_or("new", Phase::as_str);
        let note = format!("{from} -> {}: {}", status.phase(), status.message());
        self.emit(
            object,
            group,
            event(type_, reason.as_str(), status.phase().as_str(), note),
        )
        .await;
    }

    /// Records the outcome of a step.
    pub async fn step_event<K>(
        &self,
        object: &K,
        group: Option<&ObjectReference>,
        step: &'static str,
        outcome: Result<String, String>,
    ) where
        K: Resource<DynamicType = ()>,
    {
        let event = match outcome {
            Ok(note) => event(EventType::Normal, step, step, note),
            Err(note) => event(EventType::Warning, "StepFailed", step, note),
        };
        self.emit(object, group, event).await;
    }

    /// Records a warning that no phase transition reports.
    pub(crate) async fn record_warning<K>(
        &self,
        object: &K,
        action: &'static str,
        reason: impl Into<Reason>,
        note: String,
    ) where
        K: Resource<DynamicType = ()>,
    {
        self.record_warning_among(object, None, action, reason.into(), note)
            .await;
    }

    /// Records a warning. If it follows from the cluster, similar ones of many objects are aggregated on `group`.
    pub(crate) async fn record_warning_among<K>(
        &self,
        object: &K,
        group: Option<&ObjectReference>,
        action: &'static str,
        reason: Reason,
        note: String,
    ) where
        K: Resource<DynamicType = ()>,
    {
        let warning = event(EventType::Warning, reason.as_str(), action, note);
        self.emit(object, group, warning).await;
    }

    async fn emit<K>(&self, object: &K, group: Option<&ObjectReference>, event: Event)
    where
        K: Resource<DynamicType = ()>,
    {
        if self.ensure_leader().is_err() {
            return;
        }
        let about = object.object_ref(&());
        // A Warning about the object itself stays on it.
        let is_of_cluster = OF_CLUSTER.iter().any(|it| it.as_str() == event.reason);
        let many = group.filter(|_| event.type_ == EventType::Normal || is_of_cluster);
        let group = many.unwrap_or(&about);
        let similar = Similar {
            group: uid(group),
            reason: event.reason.clone(),
            action: event.action.clone(),
            burst: if many.is_some() {
                GROUP_BURST
            } else {
                OBJECT_BURST
            },
        };
        let text = Text::new(&uid(&about), event.note.as_deref().unwrap_or_default());
        let written = self.correlator.lock().add(&similar, text, Instant::now());
        let recorded = match written {
            Written::Pending => return,
            Written::Flush => {
                // In the background, so that the reconcile does not wait.
                tokio::spawn(self.clone().flush_events(group.clone(), similar, event));
                return;
            }
            Written::New => self.create_event(&about, event, None).await,
            Written::Repeat(Recorded { event: name, count }) => {
                self.renew_event(&about, &name, series(count)).await
            }
        };
        match recorded {
            Ok(event) => self.correlator.lock().recorded(&similar, text, event),
            Err(error) => {
                self.correlator.lock().lost(&similar, text);
                log_failure(&error, &similar.reason);
            }
        }
    }

    /// Waits for more similar Events, and then writes the aggregate.
    async fn flush_events(self, group: ObjectReference, similar: Similar, last: Event) {
        tokio::time::sleep(FLUSH_DELAY).await;
        let sum = self.correlator.lock().sum(&similar);
        let Some(Sum { count, event }) = sum else {
            return;
        };
        if self.ensure_leader().is_err() {
            return;
        }
        let written = if let Some(name) = event {
            self.renew_event(&group, &name, series(count)).await
        } else {
            // Kubernetes' own components use the same prefix.
            let note = last
                .note
                .as_ref()
                .map(|note| truncated(format!("(combined from similar events): {note}")));
            self.create_event(&group, Event { note, ..last }, Some(series(count)))
                .await
        };
        match written {
            Ok(name) => self.correlator.lock().written(&similar, name),
            Err(error) => log_failure(&error, &similar.reason),
        }
    }

    /// Returns the name of the new Event.
    async fn create_event(
        &self,
        about: &ObjectReference,
        Event {
            type_,
            reason,
            note,
            action,
            secondary,
        }: Event,
        series: Option<EventSeries>,
    ) -> Result<String, kube::Error> {
        let now = Timestamp::now();
        let name = event_name(about.name.as_deref().unwrap_or_default(), now);
        let reporter = &self.reporter;
        let event = v1::Event {
            metadata: ObjectMeta {
                name: Some(name.clone()),
                namespace: about.namespace.clone(),
                ..ObjectMeta::default()
            },
            event_time: Some(MicroTime(now)),
            type_: Some(
                if type_ == EventType::Normal {
                    "Normal"
                } else {
                    "Warning"
                }
                .to_owned(),
            ),
            reason: Some(reason),
            action: Some(action),
            note,
            regarding: Some(about.clone()),
            related: secondary,
            reporting_instance: Some(
                reporter
                    .instance
                    .clone()
                    .unwrap_or_else(|| reporter.controller.clone()),
            ),
            reporting_controller: Some(reporter.controller.clone()),
            series,
            ..v1::Event::default()
        };
        self.events_of(about)
            .create(&PostParams::default(), &event)
            .await?;
        Ok(name)
    }

    /// Updates the series of an Event. Its other fields are immutable.
    async fn renew_event(
        &self,
        about: &ObjectReference,
        name: &str,
        series: EventSeries,
    ) -> Result<String, kube::Error> {
        let patch = Patch::Merge(json!({ "series": series }));
        self.events_of(about)
            .patch(name, &PatchParams::default(), &patch)
            .await?;
        Ok(name.to_owned())
    }

    fn events_of(&self, about: &ObjectReference) -> Api<v1::Event> {
        Api::namespaced(
            self.client.clone(),
            about.namespace.as_deref().unwrap_or_default(),
        )
    }
}

/// An object's name may have all the 253 characters that an Event's name can have, so it is shortened.
fn event_name(object: &str, now: Timestamp) -> String {
    let prefix = format!("{object:.236}");
    format!(
        "{}.{:x}",
        prefix.trim_end_matches(['-', '.']),
        now.as_nanosecond()
    )
}

fn uid(of: &ObjectReference) -> String {
    of.uid.clone().unwrap_or_default()
}

fn series(count: u32) -> EventSeries {
    EventSeries {
        count: i32::try_from(count).unwrap_or(i32::MAX),
        last_observed_time: MicroTime(Timestamp::now()),
    }
}

fn event(type_: EventType, reason: &str, action: &str, note: String) -> Event {
    Event {
        type_,
        reason: reason.to_owned(),
        note: Some(truncated(note)),
        action: action.to_owned(),
        secondary: None,
    }
}

fn log_failure(error: &kube::Error, reason: &str) {
    warn!(
        error = cause(error),
        reason, "an event could not be written"
    );
}

fn truncated(mut note: String) -> String {
    if note.len() > NOTE_LIMIT {
        note.truncate(note.floor_char_boundary(NOTE_LIMIT - '…'.len_utf8()));
        note.push('…');
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_event_of_an_object_with_the_longest_name_has_a_valid_name() {
        let name = event_name(
            &format!("{}-{}", "a".repeat(235), "b".repeat(17)),
            Timestamp::now(),
        );
        assert!(name.len() <= 253 && !name.contains("-."), "{name}");
    }

    #[test]
    fn a_long_note_is_cut_at_a_character_and_within_the_limit() {
        let note = truncated("ä".repeat(NOTE_LIMIT));
        assert!(note.len() <= NOTE_LIMIT);
        assert!(note.ends_with('…'));
        assert_eq!(truncated("short".to_owned()), "short");
    }
}
