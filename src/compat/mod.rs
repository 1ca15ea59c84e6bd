//! Forwards the public paths and methods of earlier releases, so that programs that use this crate
//! keep compiling. This module has no logic, and nothing in this repository uses it.

mod methods;
