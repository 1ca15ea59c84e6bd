//! The fields that the statuses of all kinds have.

/// Declares the status of a kind from its own fields, and adds the common ones. A field without a value is left out.
macro_rules! status {
    (
        $(#[$doc:meta])+
        pub struct $name:ident { $($(#[$attribute:meta])+ pub $field:ident: $type:ty,)+ }
    ) => {
        $(#[$doc])+
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
        #[serde(rename_all = "camelCase")]
        pub struct $name {
            $(
                $(#[$attribute])+
                #[serde(default, skip_serializing_if = "super::status_fields::is_default")]
                pub $field: $type,
            )+
            /// Machine-readable reason for the phase.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub reason: Option<String>,
            /// Human-readable explanation of the phase.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub message: Option<String>,
            /// The generation of the spec that this status describes.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub observed_generation: Option<i64>,
            /// Current conditions: see docs/reference/conditions.md.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
            pub conditions: Vec<k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition>,
            /// What the operator waits for.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            pub blocked_by: Vec<super::common::BlockedBy>,
        }
    };
}
pub(super) use status;

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
