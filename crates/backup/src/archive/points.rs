//! Lists, reads and writes the restore points of a generation.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use chrono::DateTime;
use futures::TryStreamExt;
use futures::future::try_join_all;
use object_store::ObjectMeta;
use serde::Serialize;

use super::files::{Archive, POINTS, Version, Versions, intact, point_name, point_path};
use super::generations::Generations;
use crate::failure::Blocked;
use crate::format::point::{self, Point};
use crate::store::Fault;

/// A rebuilt archive may have a file of this name that is no restore point, and a loss marker for it. Both are
/// ignored, and never deleted.
const PLACEHOLDER: &str = "19700101T000000Z";
const READ_AT_ONCE: usize = 32;

/// Names of restore points, the oldest first.
#[derive(Default)]
pub(super) struct Listing {
    own: Vec<String>,
    /// Each with the generation that wrote it.
    pub left_out: Vec<(String, u32)>,
}

impl Archive {
    /// The names of all restore points, the oldest first. Those that the backup of a replaced broker
    /// wrote after the rebuild are left out.
    pub async fn points(&self) -> Result<Vec<String>> {
        Ok(self.list_points().await?.own)
    }

    pub(super) async fn list_points(&self) -> Result<Listing> {
        let files: Vec<_> = self.list(POINTS).try_collect().await?;
        self.note_versions(&files).await;
        let generation = self.generation().await?;
        let (mut listing, mut others) = (Listing::default(), Vec::new());
        for (path, meta) in files {
            match point_name(&path) {
                None | Some(PLACEHOLDER) => {}
                Some(name) if generation.inherits_point(name) => listing.own.push(name.to_owned()),
                Some(name) => others.push((name.to_owned(), meta)),
            }
        }
        // Otherwise each command would read all restore points since the last rebuild.
        if others.len() > READ_AT_ONCE
            && let Some(since) = Generations::list(self)
                .await?
                .sole_writer_since(generation.number)
        {
            // By both times, because a node's clock may be wrong, and a copy of the archive has new dates.
            let later = others.extract_if(.., |(name, meta)| {
                meta.last_modified > since && point::time(name) > Some(since)
            });
            listing.own.extend(later.map(|(name, _)| name));
        }
        for batch in others.chunks(READ_AT_ONCE) {
            let writers = try_join_all(batch.iter().map(|(name, meta)| self.writer(name, meta)));
            for ((name, _), writer) in batch.iter().zip(writers.await?) {
                match writer.filter(|writer| !generation.accepts(*writer)) {
                    Some(writer) => listing.left_out.push((name.clone(), writer)),
                    None => listing.own.push(name.clone()),
                }
            }
        }
        listing.own.sort();
        listing.left_out.sort();
        Ok(listing)
    }

    /// The versions of the restore points in the last listing.
    pub(crate) async fn versions(&self) -> Arc<Versions> {
        self.versions.lock().await.clone()
    }

    /// Removes from the cache the restore points that were deleted or replaced since the last listing.
    async fn note_versions(&self, files: &[(String, ObjectMeta)]) {
        let listed = files.iter().filter_map(|(path, meta)| {
            let tag = meta
                .e_tag
                .clone()
                .filter(|tag| !tag.trim_matches('"').is_empty());
            let version = Version {
                bytes: meta.size,
                written: tag.is_none().then_some(meta.last_modified),
                tag,
            };
            Some((point_name(path)?.to_owned(), version))
        });
        let listed: Versions = listed.collect();
        let (mut known, mut cache) = (self.versions.lock().await, self.cache.lock().await);
        for (name, version) in known.iter() {
            if listed.get(name) != Some(version) {
                cache.remove(&point_path(name));
            }
        }
        *known = listed.into();
    }

    /// The generation that wrote a restore point. `None`: it is damaged, which its reader reports.
    async fn writer(&self, name: &str, meta: &ObjectMeta) -> Result<Option<u32>> {
        let key = (name.to_owned(), meta.last_modified);
        let known = self.writers.lock().await.get(&key).copied();
        if known.is_some() || meta.size < point::HEAD {
            return Ok(known);
        }
        let head = self
            .get_range(&point_path(name), Some(0..point::HEAD))
            .await;
        let writer = intact(head.map_err(with_way_on))?.and_then(|head| point::generation(&head));
        self.writers.lock().await.extend(writer.map(|it| (key, it)));
        Ok(writer)
    }

    /// The same, but it is an error if there is none.
    pub(crate) async fn some_points(&self) -> Result<Vec<String>> {
        let names = self.points().await?;
        ensure!(
            !names.is_empty(),
            "{} holds no restore point: check the URL, and that a backup has succeeded",
            self.url
        );
        Ok(names)
    }

    /// The restore point of this name, or the newest one at or before this time, or the newest of all.
    pub(crate) async fn find(&self, wanted: Option<&str>) -> Result<String> {
        let mut names = self.some_points().await?;
        names.reverse();
        let Some(wanted) = wanted else {
            return Ok(names.swap_remove(0));
        };
        let found = match DateTime::parse_from_rfc3339(wanted) {
            Ok(time) => names.iter().find(|name| **name <= point::name(time.into())),
            Err(_) => names.iter().find(|name| *name == wanted),
        };
        found.cloned().with_context(|| {
            Blocked::NoSuchPoint(format!(
                "{} has no restore point {wanted}; it has {}",
                self.url,
                names.join(", ")
            ))
        })
    }

    /// The restore point of this name or time; without one, the newest.
    pub async fn point(&self, wanted: Option<&str>) -> Result<Point> {
        let name = self.find(wanted).await?;
        self.parse_point(&name, Point::read).await
    }

    pub(crate) async fn parse_point<T>(
        &self,
        name: &str,
        parse: fn(&[u8]) -> Option<T>,
    ) -> Result<T> {
        let path = point_path(name);
        parse(&self.get_cached(&path).await.map_err(with_way_on)?)
            .ok_or_else(|| self.damaged(&path, "is damaged, or was written by another release"))
    }

    /// Writes a restore point. Never over another one: where two runs began in the same second, the
    /// later one waits for the next.
    pub async fn add_point(&self, point: &mut Point) -> Result<()> {
        while !self.create_point(&point.name(), point).await? {
            point.time += chrono::Duration::seconds(1);
        }
        Ok(())
    }

    /// Returns false if the name is taken.
    pub(super) async fn create_point(&self, name: &str, content: &impl Serialize) -> Result<bool> {
        let text = point::seal_in(self.generation().await?.number, content)?;
        self.create(&point_path(name), text).await
    }
}

/// A restore point that the store does not deliver never counts as damaged, because damaged ones are pruned.
fn with_way_on(error: anyhow::Error) -> anyhow::Error {
    match Fault::of(&error) {
        Some(Fault::Undelivered) => error.context("if only this file keeps failing, put an intact copy back, or delete it, which gives up that restore point"),
        _ => error,
    }
}
