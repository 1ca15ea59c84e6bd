//! Names every public path, method and field of the library at commit `e61ef65`. This file stops
//! compiling if one of them is lost.
#![allow(unused_imports, reason = "naming them is the test")]

use std::collections::BTreeMap;

use rivven_backup::Record;
use rivven_backup::archive::{Archive, Damaged, Epochs, Stored, sha256};
use rivven_backup::avro::{Blocks, Writer};
use rivven_backup::broker::{Broker, Refused};
use rivven_backup::cli::main;
use rivven_backup::create::{Created, create};
use rivven_backup::keep::{Keep, Pruned, prune};
use rivven_backup::loss::{confirm, protected};
use rivven_backup::point::{File, Groups, Partition, Point, Topic, name, sha256 as _};
use rivven_backup::progress::{Progress, tell};
use rivven_backup::publish::{Count, Published, restore};
use rivven_backup::reader::Reader;
use rivven_backup::topics::{Choice, Chosen, choose};
use rivven_backup::verify::{Verified, verify};
use rivven_backup::volume::{Restored, VERSIONS, restore as _};

/// Names the methods of a type.
macro_rules! methods {
    ($type:ty: $($method:ident)+) => {
        const _: fn() = || { $(let _ = <$type>::$method;)+ };
    };
}

/// Names the fields of a type.
macro_rules! fields {
    ($type:ty: $($field:tt)+) => {
        const _: fn(&$type) = |value| { $(let _ = &value.$field;)+ };
    };
}

methods!(Archive: open files save read points find point read_point add_point below records before);
const _: fn(&str, BTreeMap<String, String>) -> anyhow::Result<Archive> = Archive::open_with;
methods!(Blocks: new next);
methods!(Broker: connect topics partitions config bounds consume since groups create_topic configure
    publish committed commit);
methods!(Choice: has);
methods!(Created: brief);
methods!(Keep: is_given);
methods!(Partition: missing);
methods!(Point: write read name partitions);
methods!(Progress: new skip reach end);
methods!(Reader: new next);
methods!(Writer: new add size finish);

fields!(Choice: topics exclude);
fields!(Chosen: topics groups);
fields!(Count: there written headers_lost);
fields!(Created: point records new_records bytes missing gaps errors pruned);
fields!(File: from next records timestamp sha256);
fields!(Keep: keep_last keep_days);
fields!(Partition: epoch start end records bytes files error);
fields!(Point: time topics groups);
fields!(Pruned: kept deleted files bytes);
fields!(Published: point topics group_offsets);
fields!(Record: offset timestamp key value headers);
fields!(Refused: 0);
fields!(Restored: point records config);
fields!(Stored: file bytes);
fields!(Topic: config partitions);
fields!(Verified: whole broken files records damaged);
