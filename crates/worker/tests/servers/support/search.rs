//! A stand-in for Elasticsearch. The long run repeats its tests with a real `OpenSearch`.

use std::collections::{BTreeMap, HashMap, HashSet};

use hyper::Request;
use percent_encoding::percent_decode_str;
use rivven_contract::pattern::matches;
use serde_json::{Map, Value, json};

use super::opensearch::MAX_REQUEST_BYTES;
use super::stand_in::{serve, status};

#[derive(Default)]
struct Index {
    /// Version and source by ID.
    documents: BTreeMap<String, (u64, Value)>,
    /// The documents at the last refresh, which queries see.
    visible: BTreeMap<String, (u64, Value)>,
    /// Whether each field is an object, as its first value was.
    fields: HashMap<String, bool>,
    /// The explicit mapping.
    mapping: Value,
    settings: Value,
}

#[derive(Default)]
struct Cluster {
    indices: BTreeMap<String, Index>,
    pipelines: HashSet<String>,
    /// The mappings of the index templates, by their first pattern.
    templates: BTreeMap<String, Value>,
    is_full: bool,
    blocks_new_indices: bool,
    version: u64,
}

/// Starts the server and returns its URL. Indices that begin with `logs-` are data streams, and those with
/// `denied` in their name only take documents. The pipelines do what the tests define under their names.
pub(crate) async fn start() -> String {
    let mut cluster = Cluster::default();
    serve(move |request| {
        let (code, body) = cluster.answer(&request);
        status(code).map(|_| body.to_string())
    })
    .await
}

fn error(status: u16, kind: &str, reason: &str) -> Value {
    json!({ "status": status, "error": { "type": kind, "reason": reason } })
}

fn merge(mapping: &mut Value, new: &Value) {
    match new {
        Value::Object(fields) if mapping.is_object() => {
            for (name, field) in fields {
                merge(&mut mapping[name], field);
            }
        }
        Value::Null => {}
        _ => *mapping = new.clone(),
    }
}

/// Evaluates the kinds of queries that the sink sends. No query finds every document.
fn is_found(query: &Value, source: &Value) -> bool {
    let Some((kind, body)) = query.as_object().and_then(|it| it.iter().next()) else {
        return true;
    };
    let field = |name: &str| {
        source.pointer(&format!(
            "/{}",
            name.trim_end_matches(".keyword").replace('.', "/")
        ))
    };
    let results = |clause| {
        let queries = body
            .get(clause)
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        queries.map(|it| is_found(it, source))
    };
    let mut conditions = body.as_object().unwrap().iter();
    match kind.as_str() {
        "match_all" => true,
        "exists" => field(body["field"].as_str().unwrap()).is_some(),
        "term" => conditions.all(|(name, value)| field(name) == Some(value)),
        "range" => {
            conditions.all(|(name, bounds)| field(name).is_some_and(|it| is_within(it, bounds)))
        }
        "bool" => {
            results("filter").all(|it| it)
                && !results("must_not").any(|it| it)
                && (body["should"].is_null() || results("should").any(|it| it))
        }
        _ => panic!("{query}"),
    }
}

fn is_within(value: &Value, bounds: &Value) -> bool {
    bounds.as_object().unwrap().iter().all(|(operator, bound)| {
        let order = (value.as_i64(), value.as_str()).cmp(&(bound.as_i64(), bound.as_str()));
        match operator.as_str() {
            "lt" => order.is_lt(),
            "lte" => order.is_le(),
            "gt" => order.is_gt(),
            _ => panic!("{operator}"),
        }
    })
}

impl Cluster {
    fn answer(&mut self, request: &Request<String>) -> (u16, Value) {
        if request.body().len() > MAX_REQUEST_BYTES {
            return (413, Value::Null);
        }
        let body: Value = serde_json::from_str(request.body()).unwrap_or_default();
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let path: Vec<_> = path.split('/').skip(1).collect();
        match path[..] {
            ["_bulk"] => return (200, self.bulk(request.body())),
            ["_mget"] => return (200, self.get(&body)),
            ["_index_template", _] => {
                let pattern = body["index_patterns"][0].as_str().unwrap().to_owned();
                self.templates
                    .insert(pattern, body["template"]["mappings"].clone());
            }
            ["_ingest", "pipeline", name] => drop(self.pipelines.insert(name.to_owned())),
            ["_cluster", "settings"] => {
                self.is_full = body["persistent"]["cluster.max_shards_per_node"] == 1;
                self.blocks_new_indices = body["persistent"]["cluster.blocks.create_index"] == true;
            }
            [name, ..] if name.contains("denied") => {
                return (403, error(403, "security_exception", name));
            }
            [name] if request.method() == "GET" => {
                return match self.indices.get(name) {
                    Some(index) => (200, json!({ name: index.describe(name) })),
                    None => (404, error(404, "index_not_found_exception", name)),
                };
            }
            [name] if name.starts_with("logs-") => {
                return (400, error(400, "illegal_argument_exception", name));
            }
            [name] if request.method() == "DELETE" => drop(self.indices.remove(name)),
            [name] if self.blocks_new_indices => {
                return (403, error(403, "index_create_block_exception", name));
            }
            [name] => {
                let index = self.indices.entry(name.to_owned()).or_default();
                let templates = self.templates.iter().filter(|(it, _)| matches(it, name));
                index.mapping = json!({});
                for mapping in templates.map(|(_, it)| it).chain([&body["mappings"]]) {
                    merge(&mut index.mapping, mapping);
                }
                index.settings = body["settings"].clone();
            }
            [pattern, "_mapping"] if request.method() == "GET" => {
                let found = self
                    .indices
                    .iter()
                    .filter(|(name, _)| matches(pattern, name));
                let mappings = found.map(|(name, index)| (name.clone(), index.describe(name)));
                return (200, mappings.collect());
            }
            [pattern, action] if pattern.contains('*') => {
                let indices = self.indices.iter_mut();
                let found: Vec<_> = indices
                    .filter(|(name, _)| matches(pattern, name))
                    .map(|(_, index)| index.act(action, body.clone()))
                    .filter_map(|answer| answer["hits"]["hits"].as_array().cloned())
                    .collect();
                return (200, json!({ "hits": { "hits": found.concat() } }));
            }
            [name, action] => {
                return match self.indices.get_mut(name) {
                    Some(index) => (200, index.act(action, body)),
                    None => (404, error(404, "index_not_found_exception", name)),
                };
            }
            _ => panic!("{path:?}"),
        }
        (200, json!({}))
    }

    fn get(&self, body: &Value) -> Value {
        let document = |wanted: &Value| {
            let Some(index) = self.indices.get(wanted["_index"].as_str().unwrap()) else {
                return error(404, "index_not_found_exception", "");
            };
            match index.documents.get(wanted["_id"].as_str().unwrap()) {
                Some((version, source)) => json!({
                    "found": true, "_seq_no": version, "_primary_term": 1,
                    "_source": { "_rivven": source["_rivven"] },
                }),
                None => json!({ "found": false }),
            }
        };
        let documents = body["docs"].as_array().unwrap().iter().map(document);
        json!({ "docs": documents.collect::<Vec<_>>() })
    }

    fn bulk(&mut self, body: &str) -> Value {
        let (mut lines, mut items) = (body.lines(), Vec::new());
        // As in OpenSearch 2.19, a pipeline fails all documents if it cannot parse one.
        let is_malformed = body.contains(r#""twice":1,"twice""#);
        while let Some(line) = lines.next() {
            let line: Map<_, _> = serde_json::from_str(line).unwrap();
            let (action, target) = line.iter().next().unwrap();
            let source = (action != "delete").then(|| lines.next().unwrap());
            let source = serde_json::from_str(source.unwrap_or("{}")).unwrap_or_default();
            let name = target["_index"].as_str().unwrap();
            let refusal = self.refuse(name, action, &source, is_malformed);
            let item = refusal.unwrap_or_else(|| {
                self.version += 1;
                let index = self.indices.get_mut(name).unwrap();
                let is_stream = name.starts_with("logs-");
                let mut item = if is_stream && source["@timestamp"].is_null() {
                    error(400, "mapper_parsing_exception", "no timestamp")
                } else {
                    index.write(action, target, source, self.version)
                };
                item["_index"] = json!(format!("{}{name}", if is_stream { ".ds-" } else { "" }));
                item
            });
            items.push(json!({ action: item }));
        }
        json!({ "items": items })
    }

    /// Simulates the errors that occur before a document reaches a shard.
    fn refuse(
        &mut self,
        name: &str,
        action: &str,
        source: &Value,
        is_malformed: bool,
    ) -> Option<Value> {
        let illegal = |reason| Some(error(400, "illegal_argument_exception", reason));
        if self.is_full && !self.indices.contains_key(name) {
            return Some(error(400, "validation_exception", "too many shards"));
        }
        let settings = &self.indices.entry(name.to_owned()).or_default().settings;
        match settings["default_pipeline"].as_str() {
            _ if settings["blocks.write"] == true => {
                Some(error(403, "cluster_block_exception", ""))
            }
            _ if name.starts_with("logs-") && action != "create" => illegal("only create"),
            Some(pipeline) if !self.pipelines.contains(pipeline) => {
                illegal("the pipeline does not exist")
            }
            Some("broken") => Some(error(500, "illegal_state_exception", "no pipeline")),
            Some("fragile") => (source["crash"] == true)
                .then(|| error(500, "illegal_state_exception", "no pipeline")),
            Some(_) if is_malformed => Some(error(400, "parse_exception", "duplicate field")),
            Some(_) if source.is_null() => Some(error(400, "parse_exception", "not JSON")),
            Some(_) if source["n"].is_null() => illegal("no field n"),
            _ => None,
        }
    }
}

impl Index {
    fn describe(&self, name: &str) -> Value {
        let mut index = json!({ "mappings": {}, "settings": {} });
        merge(&mut index["mappings"], &self.mapping);
        if name.starts_with("logs-") {
            index["data_stream"] = json!(name);
        }
        index
    }

    fn find(&self, body: &Value) -> Vec<Value> {
        let hits = self.visible.iter();
        hits.filter(|(_, (_, source))| is_found(&body["query"], source))
            .map(|(id, (_, source))| json!({ "_id": id, "_source": source }))
            .collect()
    }

    fn act(&mut self, action: &str, body: Value) -> Value {
        match action {
            "_mapping" => merge(&mut self.mapping, &body),
            "_settings" => self.settings = body,
            "_refresh" => self.visible = self.documents.clone(),
            "_search" => return json!({ "hits": { "hits": self.find(&body) } }),
            "_count" => return json!({ "count": self.find(&body).len() }),
            "_delete_by_query" => {
                assert!(self.mapping["properties"]["_rivven"].is_object());
                let is_older =
                    |(_, (_, source)): &(_, &(_, Value))| is_found(&body["query"], source);
                // Process few documents per request, to simulate a large table.
                let found: Vec<_> = self.visible.iter().filter(is_older).take(3).collect();
                self.documents
                    .retain(|id, now| !found.contains(&(id, &*now)));
                return json!({ "total": found.len(), "timed_out": false, "failures": [] });
            }
            _ => panic!("{action}"),
        }
        json!({ "_shards": { "failed": 0 } })
    }

    fn write(&mut self, action: &str, target: &Value, mut source: Value, version: u64) -> Value {
        let id = target["_id"].as_str().unwrap();
        assert!(id.len() <= 512);
        let stored = self.documents.get(id);
        if action == "update" {
            let Some((_, old)) = stored else {
                return error(404, "document_missing_exception", id);
            };
            let mut fields = old.as_object().unwrap().clone();
            fields.extend(source["doc"].as_object().unwrap().clone());
            source = fields.into();
        }
        let Some(fields) = source.as_object() else {
            return error(400, "mapper_parsing_exception", "not JSON");
        };
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
            if *self.fields.entry(name.clone()).or_insert(value.is_object()) != value.is_object() {
                return error(400, "mapper_parsing_exception", name);
            }
        }
        let expected = target["if_seq_no"].as_u64();
        if (action == "create" || expected.is_some()) && stored.map(|stored| stored.0) != expected {
            return error(409, "version_conflict_engine_exception", id);
        }
        if action == "delete" {
            self.documents.remove(id);
        } else {
            self.documents.insert(id.to_owned(), (version, source));
        }
        json!({ "status": 200 })
    }
}
