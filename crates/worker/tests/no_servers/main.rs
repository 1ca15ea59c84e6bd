//! The tests of the worker that need no broker and no database.
#![cfg(test)]

#[path = "../servers/support/rendered.rs"]
mod rendered;

mod backlog;
mod batches;
mod configuration;
mod hidden_columns;
mod json_tokens;
mod operator;
mod packs;
mod pgoutput;
mod redaction;
mod rejections;
mod statements;
mod table_states;
mod topic_names;

// What the worker's queue imports, in `batches`.
use rivven_broker_client as broker;

// The parts of the sinks that parse records, under the paths by which they import each other.
#[path = "../../src/change_record.rs"]
mod change_record;
#[path = "../../src/column_type.rs"]
mod column_type;
#[path = "../../src/json_array.rs"]
mod json_array;
#[path = "../../src/sink"]
#[expect(dead_code, reason = "the worker uses the rest")]
mod sink {
    mod envelope;
    mod formats;
    pub(crate) mod json;
    pub(crate) mod portable_json;
    mod tables {
        mod change;
        mod file;
        mod leaf;
        mod paths;
        mod row;
        mod schema;
        mod values;
        mod merge {
            // These tests need what is private to the merge.
            #[path = "../../../../tests/no_servers/changes.rs"]
            mod changes;
            mod decode;
            mod texts;
        }
    }
}
