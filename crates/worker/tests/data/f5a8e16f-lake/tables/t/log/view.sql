-- Written by rivven-worker for DuckDB. Version f5831ba78db3a4f7.

-- The current rows. A value that does not fit its type is NULL, and _rivven_unfit has its text.
CREATE OR REPLACE VIEW "log+unfit" AS
WITH RECURSIVE state AS MATERIALIZED (
  SELECT content::JSON AS fields, left(filename, -length('index.json')) AS root, fields->>'floor' AS floor, fields->>'$.copy.ceiling' AS ceiling
  FROM read_text('s3://lake/tables/t/log/index.json')
), pages AS MATERIALIZED (
  SELECT page.name, content FROM (SELECT root, unnest(from_json(fields->'pages', '[{"name": "VARCHAR", "newest": "VARCHAR", "listed_at": "BIGINT"}]')) AS page FROM state)
  LEFT JOIN read_text('s3://lake/tables/t/log/work/*.json') ON filename = root || page.name
), listed AS MATERIALIZED (
  SELECT root || entry.name AS path, entry.listed_at, regexp_extract(entry.name, '^[^./]+') AS folder,
    list_contains([], split_part(entry.name, '/', 1)) AS can_pass
  FROM state, (SELECT unnest(from_json(entries, '[{"name": "VARCHAR", "newest": "VARCHAR", "listed_at": "BIGINT"}]')) AS entry FROM (
    SELECT unnest([(fields->'changes'), (fields->'rows'), (fields->'tombstones')]) AS entries FROM state
    UNION ALL SELECT content::JSON FROM pages))
  WHERE entry.newest > floor AND folder IN ('columns-4709da24f58f1ecf')
), inputs AS MATERIALIZED (
  SELECT *, NULL::VARCHAR AS missing FROM (
  SELECT 'columns-4709da24f58f1ecf' AS folder, _rivven_operation AS operation, _rivven_position AS log_position, _rivven_sequence AS log_sequence,
    _rivven_published_at AS published_at, _rivven_snapshot AS is_copied, _rivven_absent AS absent, _rivven_path AS path,
    _rivven_offset IS NULL AS is_tombstone, _rivven_key AS stored_key,
    file."v" AS value1, _rivven_unfit['v'] AS text1
  FROM read_parquet(['s3://lake/tables/t/log/columns-4709da24f58f1ecf.merged/0.part', 's3://lake/tables/t/log/columns-4709da24f58f1ecf*/**/[0-9]*'], explicit_cardinality = 100000000, hive_partitioning = false, filename = '_rivven_path') AS file
  WHERE _rivven_path IN (SELECT listed.path FROM listed WHERE NOT can_pass UNION ALL SELECT ''))
), changes AS (
  -- Each change once, from the last truncate to the beginning of an unfinished copy.
  SELECT *, log_position || chr(1) || lpad(log_sequence::VARCHAR, 19, '0') AS place, if(is_tombstone, stored_key, sha256(stored_key)) AS row_key FROM inputs
  WHERE place > (SELECT floor FROM state) AND coalesce(place < (SELECT ceiling FROM state), true)
  QUALIFY row_number() OVER (PARTITION BY log_position, log_sequence, operation ORDER BY is_tombstone DESC, len(absent), published_at DESC) = 1
), checked AS MATERIALIZED (
  SELECT CASE
    WHEN NOT EXISTS (FROM state) THEN error('log has no index.json: restore it, or copy the table again with rivven-worker copy')
    WHEN (SELECT fields->>'problem' FROM state) IS NOT NULL THEN error('log is incomplete, because ' || (SELECT fields->>'problem' FROM state))
    WHEN (SELECT fields->>'view' FROM state) <> 'f5831ba78db3a4f7' OR EXISTS (FROM read_text('s3://lake/tables/t/log/view.sql') WHERE NOT contains(content, 'f5831ba78db3a4f7'))
      THEN error('log has changed: load view.sql again')
    WHEN (SELECT min(path) FROM (SELECT name AS path FROM pages WHERE content IS NULL
        UNION ALL SELECT missing FROM inputs
        UNION ALL SELECT path FROM listed ANTI JOIN inputs USING (path) WHERE NOT can_pass AND listed_at <= epoch_ms(now()))) IS NOT NULL
      THEN error('log lacks an object: repeat the query, and if it fails again, restore the object or copy the table again with rivven-worker copy: ' || (SELECT min(path) FROM (SELECT name AS path FROM pages WHERE content IS NULL
        UNION ALL SELECT missing FROM inputs
        UNION ALL SELECT path FROM listed ANTI JOIN inputs USING (path) WHERE NOT can_pass AND listed_at <= epoch_ms(now()))))
    WHEN EXISTS (FROM changes WHERE row_key IS NOT NULL)
      THEN error('log has changes with and without a key: copy the table again with rivven-worker copy')
    WHEN EXISTS (FROM changes WHERE len(absent) > 0 OR false)
      THEN error('a change of log has neither a key nor the whole old row: publish the key''s columns unmasked or set REPLICA IDENTITY FULL, and copy the table again with rivven-worker copy')
    WHEN EXISTS (FROM changes WHERE NOT is_copied AND place < (SELECT max(place) FROM changes WHERE is_copied))
      THEN error('log has no key and changed during its copy: copy the table again with rivven-worker copy while nobody writes to it')
    END::VARCHAR AS failure
), live AS (
  -- Without the values of columns that were dropped later.
  SELECT operation, log_position, log_sequence, place, row_key, absent, is_tombstone,
    value1, CASE WHEN value1 IS NULL THEN text1 END AS text1
  FROM changes WHERE (FROM checked) IS NULL
), counted AS (
  -- Without a key, a change removes one of the rows with its old values.
  SELECT *, CASE WHEN operation IN ('insert', 'update') THEN 1 ELSE -1 END AS step,
    sum(step) OVER (PARTITION BY
    value1, text1
    ORDER BY place, step) AS copies
  FROM live WHERE NOT is_tombstone
), current_rows AS (
  SELECT * FROM counted
  QUALIFY step = 1 AND copies = min(copies) OVER (PARTITION BY
    value1, text1
    ORDER BY place DESC, step DESC)
)
-- This has no row. It makes a query fail even if DuckDB knows that no change matches its filter.
SELECT
    failure::VARCHAR AS "v",
  failure::MAP(VARCHAR, VARCHAR) AS _rivven_unfit
FROM checked WHERE failure IS NOT NULL
UNION ALL
SELECT
    value1::VARCHAR,
  map_from_entries([entry FOR entry IN [
    {'key': 'v', 'value': text1}
  ] IF entry.value IS NOT NULL])
FROM current_rows;

-- The same rows with only the table's columns.
CREATE OR REPLACE VIEW "log" AS
SELECT
    "v" AS "v"
FROM "log+unfit";

-- DuckDB skips the objects that are merged only if it needs at most this many others.
SET dynamic_or_filter_threshold = 10000;
