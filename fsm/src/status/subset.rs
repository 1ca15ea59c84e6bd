//! Generates an enum that is a subset of a table.

/// Declares an enum with some rows of a table, and the conversions between both.
macro_rules! subset {
    ($(#[$attribute:meta])* $name:ident of $table:ty: $($row:ident)+) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($row,)+ }

        impl $name {
            /// Every variant.
            pub const ALL: &'static [Self] = &[$(Self::$row),+];

            pub(crate) const fn row(self) -> $table {
                match self { $(Self::$row => <$table>::$row,)+ }
            }

            pub(crate) const fn of_row(row: $table) -> Option<Self> {
                match row {
                    $(<$table>::$row => Some(Self::$row),)+
                    _ => None,
                }
            }

            /// The name in a status.
            pub const fn as_str(self) -> &'static str {
                self.row().as_str()
            }

            /// What it means.
            pub const fn meaning(self) -> &'static str {
                self.row().meaning()
            }
        }

        impl From<$name> for $table {
            fn from(variant: $name) -> Self {
                variant.row()
            }
        }

        impl PartialEq<$name> for $table {
            fn eq(&self, variant: &$name) -> bool {
                *self == variant.row()
            }
        }
    };
}

/// Declares an enum `Reason` with some rows of the table of reasons.
macro_rules! subset_of_reasons {
    ($(#[$attribute:meta])* $($row:ident)+) => {
        subset! {
            $(#[$attribute])* Reason of $crate::status::Reason: $($row)+
        }

        impl Reason {
            /// What the reader can do about it.
            pub const fn remedy(self) -> &'static str {
                self.row().remedy()
            }

            /// Whether nothing goes on before a person acts.
            pub const fn needs_person(self) -> bool {
                self.row().needs_person()
            }
        }

        impl std::fmt::Display for Reason {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.row().fmt(f)
            }
        }
    };
}

pub(crate) use {subset, subset_of_reasons};
