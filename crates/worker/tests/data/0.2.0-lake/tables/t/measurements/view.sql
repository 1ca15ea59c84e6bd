-- Written by rivven-worker for DuckDB. Version 00d9f64d048498c4.

-- The current rows. A value that does not fit its type is NULL, and _rivven_unfit has its text.
CREATE OR REPLACE VIEW "measurements+unfit" AS
WITH RECURSIVE state AS MATERIALIZED (
  SELECT content::JSON AS fields, left(filename, -length('index.json')) AS root, fields->>'floor' AS floor, fields->>'$.copy.ceiling' AS ceiling
  FROM read_text('s3://lake/tables/t/measurements/index.json')
), pages AS MATERIALIZED (
  SELECT page.name, content FROM (SELECT root, unnest(from_json(fields->'pages', '[{"name": "VARCHAR", "newest": "VARCHAR", "listed_at": "BIGINT"}]')) AS page FROM state)
  LEFT JOIN read_text('s3://lake/tables/t/measurements/work/*.json') ON filename = root || page.name
), listed AS MATERIALIZED (
  SELECT root || entry.name AS path, entry.listed_at, regexp_extract(entry.name, '^[^./]+') AS folder,
    list_contains(['columns-b924b770165dd17b.merged'], split_part(entry.name, '/', 1)) AS can_pass
  FROM state, (SELECT unnest(from_json(entries, '[{"name": "VARCHAR", "newest": "VARCHAR", "listed_at": "BIGINT"}]')) AS entry FROM (
    SELECT unnest([(fields->'changes'), (fields->'rows'), (fields->'tombstones')]) AS entries FROM state
    UNION ALL SELECT content::JSON FROM pages))
  WHERE entry.newest > floor AND folder IN ('columns-b924b770165dd17b')
), unmerged AS MATERIALIZED (
  SELECT *, NULL::VARCHAR AS missing FROM (
  SELECT 'columns-b924b770165dd17b' AS folder, _rivven_operation AS operation, _rivven_position AS log_position, _rivven_sequence AS log_sequence,
    _rivven_published_at AS published_at, _rivven_snapshot AS is_copied, _rivven_absent AS absent, _rivven_path AS path,
    _rivven_offset IS NULL AS is_tombstone, _rivven_key AS stored_key,
    file."id" AS value1, _rivven_unfit['id'] AS text1,
    file."amount" AS value2, _rivven_unfit['amount'] AS text2,
    file."grid" AS value3, _rivven_unfit['grid'] AS text3,
    coalesce(file."day", CASE WHEN regexp_full_match(_rivven_unfit['day'], '\d{4}-\d\d-\d\d|-?infinity') THEN TRY_CAST(_rivven_unfit['day'] AS DATE) END) AS value4, _rivven_unfit['day'] AS text4
  FROM read_parquet(['s3://lake/tables/t/measurements/columns-b924b770165dd17b.merged/0.part', 's3://lake/tables/t/measurements/columns-b924b770165dd17b*/**/[0-9]*'], explicit_cardinality = 100000000, hive_partitioning = false, filename = '_rivven_path') AS file
  WHERE _rivven_path IN (SELECT listed.path FROM listed WHERE NOT can_pass UNION ALL SELECT ''))
), changed_keys AS MATERIALIZED (
  -- A tombstone has only the hash of its key.
  SELECT DISTINCT unnest([stored_key, sha256(stored_key)]) FROM unmerged WHERE stored_key IS NOT NULL
), changed_rows AS MATERIALIZED (
  FROM (SELECT found.*, CASE WHEN found.path IS NULL THEN wanted.path END AS missing FROM (
  SELECT 'columns-b924b770165dd17b' AS folder, _rivven_operation AS operation, _rivven_position AS log_position, _rivven_sequence AS log_sequence,
    _rivven_published_at AS published_at, _rivven_snapshot AS is_copied, _rivven_absent AS absent, _rivven_path AS path,
    _rivven_offset IS NULL AS is_tombstone, _rivven_key AS stored_key,
    file."id" AS value1, _rivven_unfit['id'] AS text1,
    file."amount" AS value2, _rivven_unfit['amount'] AS text2,
    file."grid" AS value3, _rivven_unfit['grid'] AS text3,
    coalesce(file."day", CASE WHEN regexp_full_match(_rivven_unfit['day'], '\d{4}-\d\d-\d\d|-?infinity') THEN TRY_CAST(_rivven_unfit['day'] AS DATE) END) AS value4, _rivven_unfit['day'] AS text4
  FROM read_parquet(['s3://lake/tables/t/measurements/columns-b924b770165dd17b.merged/0.part', 's3://lake/tables/t/measurements/columns-b924b770165dd17b.merged/[0-9]*'], explicit_cardinality = 100000000, hive_partitioning = false, filename = '_rivven_path') AS file
  WHERE _rivven_path IN (SELECT listed.path FROM listed WHERE can_pass UNION ALL SELECT '')
  ) AS found RIGHT JOIN (FROM listed WHERE can_pass) AS wanted ON found.path = wanted.path)
  WHERE missing IS NOT NULL OR stored_key IN (FROM changed_keys)
), inputs AS NOT MATERIALIZED (
  FROM unmerged UNION ALL FROM changed_rows
), changes AS (
  -- Each change once, from the last truncate to the beginning of an unfinished copy.
  SELECT *, log_position || chr(1) || lpad(log_sequence::VARCHAR, 19, '0') AS place, if(is_tombstone, stored_key, sha256(stored_key)) AS row_key FROM inputs
  WHERE place > (SELECT floor FROM state) AND coalesce(place < (SELECT ceiling FROM state), true)
  QUALIFY row_number() OVER (PARTITION BY log_position, log_sequence, operation ORDER BY is_tombstone DESC, len(absent), published_at DESC) = 1
), checked AS MATERIALIZED (
  SELECT CASE
    WHEN NOT EXISTS (FROM state) THEN error('measurements has no index.json: restore it, or copy the table again with rivven-worker copy')
    WHEN (SELECT fields->>'problem' FROM state) IS NOT NULL THEN error('measurements is incomplete, because ' || (SELECT fields->>'problem' FROM state))
    WHEN (SELECT fields->>'view' FROM state) <> '00d9f64d048498c4' OR EXISTS (FROM read_text('s3://lake/tables/t/measurements/view.sql') WHERE NOT contains(content, '00d9f64d048498c4'))
      THEN error('measurements has changed: load view.sql again')
    WHEN (SELECT min(path) FROM (SELECT name AS path FROM pages WHERE content IS NULL
        UNION ALL SELECT missing FROM inputs
        UNION ALL SELECT path FROM listed ANTI JOIN inputs USING (path) WHERE NOT can_pass AND listed_at <= epoch_ms(now()))) IS NOT NULL
      THEN error('measurements lacks an object: repeat the query, and if it fails again, restore the object or copy the table again with rivven-worker copy: ' || (SELECT min(path) FROM (SELECT name AS path FROM pages WHERE content IS NULL
        UNION ALL SELECT missing FROM inputs
        UNION ALL SELECT path FROM listed ANTI JOIN inputs USING (path) WHERE NOT can_pass AND listed_at <= epoch_ms(now()))))
    WHEN EXISTS (FROM changes WHERE row_key IS NULL)
      THEN error('measurements has changes with and without a key: copy the table again with rivven-worker copy')
    END::VARCHAR AS failure
), live AS (
  -- Without the values of columns that were dropped later.
  SELECT operation, log_position, log_sequence, place, row_key, absent, is_tombstone,
    value1, CASE WHEN value1 IS NULL THEN text1 END AS text1,
    value2, CASE WHEN value2 IS NULL THEN text2 END AS text2,
    value3, CASE WHEN value3 IS NULL THEN text3 END AS text3,
    value4, CASE WHEN value4 IS NULL THEN text4 END AS text4
  FROM changes WHERE (FROM checked) IS NULL
), lives AS (
  -- A key can belong to one row after another. Each begins with an insert.
  SELECT *, max(CASE WHEN operation = 'insert' THEN place ELSE '' END) OVER (PARTITION BY row_key ORDER BY place) AS since FROM live
), moves AS (
  -- A change of the key is a delete and an insert, which lacks the large values.
  SELECT inserted.since, deleted.row_key AS old_key, deleted.since AS old_since
  FROM lives AS inserted JOIN lives AS deleted
    ON deleted.log_position = inserted.log_position AND deleted.log_sequence = inserted.log_sequence - 1
  WHERE inserted.operation = 'insert' AND len(inserted.absent) > 0 AND deleted.operation = 'delete'
), origins (current_key, row_key, since) AS (
  -- The rows that exist, under all keys that they have had.
  SELECT row_key, row_key, max(since) FROM lives GROUP BY row_key HAVING arg_max(operation, place) <> 'delete'
  UNION ALL
  SELECT current_key, old_key, old_since FROM origins JOIN moves USING (since)
), folded AS (
  -- Each value is from the last change that has it.
  SELECT
    arg_max_null(value1, place) FILTER (NOT list_contains(absent, 'id')) AS value1,
    arg_max_null(text1, place) FILTER (NOT list_contains(absent, 'id')) AS text1,
    arg_max_null(value2, place) FILTER (NOT list_contains(absent, 'amount')) AS value2,
    arg_max_null(text2, place) FILTER (NOT list_contains(absent, 'amount')) AS text2,
    arg_max_null(value3, place) FILTER (NOT list_contains(absent, 'grid')) AS value3,
    arg_max_null(text3, place) FILTER (NOT list_contains(absent, 'grid')) AS text3,
    arg_max_null(value4, place) FILTER (NOT list_contains(absent, 'day')) AS value4,
    arg_max_null(text4, place) FILTER (NOT list_contains(absent, 'day')) AS text4
  FROM origins JOIN lives USING (row_key, since) WHERE operation <> 'delete' GROUP BY current_key
), passed AS (
  -- The merged rows that have not changed since. They are read a second time, so that they need no memory.
  SELECT 'measurements lacks an object: repeat the query, and if it fails again, restore the object or copy the table again with rivven-worker copy: ' || missing AS failure, log_position || chr(1) || lpad(log_sequence::VARCHAR, 19, '0') AS place,
    value1, CASE WHEN value1 IS NULL THEN text1 END AS text1,
    value2, CASE WHEN value2 IS NULL THEN text2 END AS text2,
    value3, CASE WHEN value3 IS NULL THEN text3 END AS text3,
    value4, CASE WHEN value4 IS NULL THEN text4 END AS text4
  FROM (SELECT found.*, CASE WHEN found.path IS NULL THEN wanted.path END AS missing FROM (
  SELECT 'columns-b924b770165dd17b' AS folder, _rivven_operation AS operation, _rivven_position AS log_position, _rivven_sequence AS log_sequence,
    _rivven_published_at AS published_at, _rivven_snapshot AS is_copied, _rivven_absent AS absent, _rivven_path AS path,
    _rivven_offset IS NULL AS is_tombstone, _rivven_key AS stored_key,
    file."id" AS value1, _rivven_unfit['id'] AS text1,
    file."amount" AS value2, _rivven_unfit['amount'] AS text2,
    file."grid" AS value3, _rivven_unfit['grid'] AS text3,
    coalesce(file."day", CASE WHEN regexp_full_match(_rivven_unfit['day'], '\d{4}-\d\d-\d\d|-?infinity') THEN TRY_CAST(_rivven_unfit['day'] AS DATE) END) AS value4, _rivven_unfit['day'] AS text4
  FROM read_parquet(['s3://lake/tables/t/measurements/columns-b924b770165dd17b.merged/0.part', 's3://lake/tables/t/measurements/columns-b924b770165dd17b.merged/[0-9]*'], explicit_cardinality = 100000000, hive_partitioning = false, filename = '_rivven_path') AS file
  WHERE _rivven_path IN (SELECT listed.path FROM listed WHERE can_pass UNION ALL SELECT '')
  ) AS found RIGHT JOIN (FROM listed WHERE can_pass) AS wanted ON found.path = wanted.path)
  WHERE (FROM checked) IS NULL AND if(missing IS NULL,
    NOT is_tombstone AND stored_key NOT IN (FROM changed_keys) AND place > (SELECT floor FROM state) AND coalesce(place < (SELECT ceiling FROM state), true),
    error(failure))
), current_rows AS (
  FROM folded
  UNION ALL
  SELECT
    if(failure IS NULL, value1, error(failure)), if(failure IS NULL, text1, error(failure)),
    if(failure IS NULL, value2, error(failure)), if(failure IS NULL, text2, error(failure)),
    if(failure IS NULL, value3, error(failure)), if(failure IS NULL, text3, error(failure)),
    if(failure IS NULL, value4, error(failure)), if(failure IS NULL, text4, error(failure))
  FROM passed
)
-- This has no row. It makes a query fail even if DuckDB knows that no change matches its filter.
SELECT
    failure::INTEGER AS "id",
    failure::VARCHAR AS "amount",
    failure::VARCHAR AS "grid",
    failure::DATE AS "day",
  failure::MAP(VARCHAR, VARCHAR) AS _rivven_unfit
FROM checked WHERE failure IS NOT NULL
UNION ALL
SELECT
    value1::INTEGER,
    value2::VARCHAR,
    CASE WHEN value3 IS NULL THEN text3 ELSE '{' || coalesce(array_to_string([CASE WHEN element IS NULL THEN 'NULL'
      WHEN regexp_matches(element::VARCHAR, '(?i)^(null)?$|[{}"\\, ]') THEN '"' || replace(replace(element::VARCHAR, '\', '\\'), '"', '\"') || '"'
      ELSE element::VARCHAR END FOR element IN value3], ','), '') || '}' END,
    value4::DATE,
  map_from_entries([entry FOR entry IN [
    {'key': 'id', 'value': text1},
    {'key': 'amount', 'value': text2},
    {'key': 'grid', 'value': NULL::VARCHAR},
    {'key': 'day', 'value': text4}
  ] IF entry.value IS NOT NULL])
FROM current_rows;

-- The same rows with only the table's columns.
CREATE OR REPLACE VIEW "measurements" AS
SELECT
    "id" AS "id",
    "amount" AS "amount",
    "grid" AS "grid",
    "day" AS "day"
FROM "measurements+unfit";

-- DuckDB skips the objects that are merged only if it needs at most this many others.
SET dynamic_or_filter_threshold = 10000;
