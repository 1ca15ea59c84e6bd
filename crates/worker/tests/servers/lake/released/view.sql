-- Written by rivven-worker for DuckDB, with the columns in columns-05b4728f91560102.json.

-- The current rows. A value that does not fit its type is NULL, and _rivven_unfit has its text.
CREATE OR REPLACE VIEW "films+unfit" AS
WITH RECURSIVE stored AS (
  SELECT 'columns-05b4728f91560102' AS folder, _rivven_operation AS operation, _rivven_position AS log_position, _rivven_sequence AS log_sequence,
    _rivven_published_at AS published_at, _rivven_snapshot AS is_copied, _rivven_key AS row_key, _rivven_absent AS absent,
    file."id" AS value1, _rivven_unfit['id'] AS text1,
    file."v" AS value2, _rivven_unfit['v'] AS text2
  FROM read_parquet('s3://lake/tables/t/films/columns-05b4728f91560102/**/*.parquet', hive_partitioning = false) AS file
  UNION ALL
  SELECT 'columns-0e971dbb8ff524bc' AS folder, _rivven_operation AS operation, _rivven_position AS log_position, _rivven_sequence AS log_sequence,
    _rivven_published_at AS published_at, _rivven_snapshot AS is_copied, _rivven_key AS row_key, _rivven_absent AS absent,
    NULL::INTEGER AS value1, NULL::VARCHAR AS text1,
    NULL::VARCHAR AS value2, NULL::VARCHAR AS text2
  FROM read_parquet('s3://lake/tables/t/films/columns-0e971dbb8ff524bc/**/*.parquet', hive_partitioning = false) AS file
), changes AS (
  -- Each change once.
  SELECT *, log_position || chr(1) || lpad(log_sequence::VARCHAR, 19, '0') AS place FROM stored
  QUALIFY row_number() OVER (PARTITION BY log_position, log_sequence, operation ORDER BY published_at DESC) = 1
), truncated AS (
  SELECT coalesce(max(place), '') FROM changes WHERE operation = 'truncate'
), live AS (
  -- Those after the last truncate, without the values of columns that were dropped later.
  SELECT operation, log_position, log_sequence, place, row_key, absent,
    value1, CASE WHEN value1 IS NULL THEN text1 END AS text1,
    value2, CASE WHEN value2 IS NULL THEN text2 END AS text2
  FROM changes
  WHERE place > (FROM truncated) AND CASE
    WHEN EXISTS (FROM changes WHERE place > (FROM truncated) AND (row_key IS NULL))
      THEN error('films has changes with and without a key: copy the table again with rivven-worker copy')
    ELSE true END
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
), current_rows AS (
  -- Each value is from the last change that has it.
  SELECT
    arg_max_null(value1, place) FILTER (NOT list_contains(absent, 'id')) AS value1,
    arg_max_null(text1, place) FILTER (NOT list_contains(absent, 'id')) AS text1,
    arg_max_null(value2, place) FILTER (NOT list_contains(absent, 'v')) AS value2,
    arg_max_null(text2, place) FILTER (NOT list_contains(absent, 'v')) AS text2
  FROM origins JOIN lives USING (row_key, since) WHERE operation <> 'delete' GROUP BY current_key
)
SELECT
    value1::INTEGER AS "id",
    value2::VARCHAR AS "v",
  map_from_entries([entry FOR entry IN [
    {'key': 'id', 'value': text1},
    {'key': 'v', 'value': text2}
  ] IF entry.value IS NOT NULL]) AS _rivven_unfit
FROM current_rows;

-- The same rows with only the table's columns.
CREATE OR REPLACE VIEW "films" AS
SELECT
    "id" AS "id",
    "v" AS "v"
FROM "films+unfit";
