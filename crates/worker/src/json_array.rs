//! Stored formats have JSON arrays where the code has structs with named fields.

/// Implements `Serialize` for a struct as an array, which is its form in checkpoints.
///
/// A derived `Deserialize` reads such an array in the order of the declaration, so list the fields in that
/// order, and never change it.
macro_rules! serialize_as_array {
    ($name:ident { $($field:ident),+ }) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let Self { $($field),+ } = self;
                serde::Serialize::serialize(&($($field,)+), serializer)
            }
        }
    };
}

pub(crate) use serialize_as_array;
