CREATE TABLE IF NOT EXISTS fence_marks (
	resource       TEXT   NOT NULL,
	slot           TEXT   NOT NULL,
	cluster        TEXT   NOT NULL, -- 16 hexadecimal digits
	epoch          BIGINT NOT NULL,
	write_revision BIGINT NOT NULL, -- the highest exclusive token's, 0 if there was none
	write_attempt  TEXT   NOT NULL,
	all_revision   BIGINT NOT NULL, -- the highest token's
	all_attempt    TEXT   NOT NULL,
	PRIMARY KEY (resource, slot)
);

-- coordd_fence checks a fencing token of coordd, and keeps other holders of the lock out until the transaction ends.
-- Call it as the first statement after BEGIN. Without BEGIN it protects nothing, and it cannot detect that.
-- Callers need SELECT, INSERT and UPDATE on fence_marks.
--
-- SQLSTATE CF001: the token is stale. A later holder has used the database.
-- SQLSTATE CF002: the token is incomparable. It belongs to another lock or cluster.
-- SQLSTATE CF003: the token is malformed.
CREATE OR REPLACE FUNCTION coordd_fence(lock_name text, token text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	-- A token is f1:CLUSTER:EPOCH:MODE:REVISION:SLOT:RESOURCE:KEY. Each of the last three is a name or its digest.
	plain       CONSTANT text := '[A-Za-z0-9._/%-]';
	digest      CONSTANT text := '~[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]';
	max_bigint  CONSTANT numeric := 9223372036854775807;
	well_formed CONSTANT text := format(
		'^f1:[0-9a-f]{16}:(?:0|[1-9][0-9]{0,18}):[xs]:[1-9][0-9]{0,18}:(?:%1$s*|%2$s):(?:%1$s+|%2$s):(?:%1$s*|%2$s)$',
		plain, digest);

	part         text[];
	is_exclusive boolean;
	expected     text := lock_name;
	given        fence_marks; -- the mark that this token alone would leave
	stored       fence_marks;
BEGIN
	-- Parse the token. The lengths are checked separately, because long bounded repeats make the pattern slow.
	IF token IS NULL OR octet_length(token) > 256 OR token COLLATE "C" !~ well_formed THEN
		RAISE 'coordd_fence: malformed token' USING ERRCODE = 'CF003', HINT = 'Pass the whole token, which begins with f1:, and not its sort key.';
	END IF;
	part := string_to_array(token, ':');
	IF part[3]::numeric > max_bigint OR part[5]::numeric > max_bigint OR length(part[6]) > 48 OR length(part[7]) > 90 OR length(part[8]) > 52 THEN
		RAISE 'coordd_fence: malformed token: a part is too large' USING ERRCODE = 'CF003';
	END IF;

	-- Tokens contain the digest of a name that is too long or has other characters.
	IF length(expected) > 90 OR expected COLLATE "C" !~ format('^(?:%s+|%s)$', plain, digest) THEN
		expected := '~' || translate(encode(sha256(convert_to(expected, 'UTF8')), 'base64'), '+/=', '-_');
	END IF;
	IF part[7] IS DISTINCT FROM expected THEN
		RAISE 'coordd_fence: the token is for %, not for %', part[7], left(lock_name, 256) USING ERRCODE = 'CF002';
	END IF;

	is_exclusive := part[4] = 'x';
	given.resource := part[7];
	given.slot := part[6];
	given.cluster := part[2];
	given.epoch := part[3];
	given.all_revision := part[5];
	given.all_attempt := regexp_replace(part[8], '^.*/', '');
	given.write_revision := CASE WHEN is_exclusive THEN given.all_revision ELSE 0 END;
	given.write_attempt := CASE WHEN is_exclusive THEN given.all_attempt ELSE '' END;

	-- Lock the row by writing it. A transaction whose snapshot lacks the last fenced transaction then fails with 40001.
	-- A SELECT or an UPDATE could scan the whole table, and so conflict with other locks under SERIALIZABLE.
	INSERT INTO fence_marks VALUES (given.*)
		ON CONFLICT (resource, slot) DO UPDATE SET epoch = fence_marks.epoch
		RETURNING * INTO stored;

	IF given.cluster <> stored.cluster THEN
		RAISE 'coordd_fence: the token is from cluster %, but the mark is from cluster %', given.cluster, stored.cluster
			USING ERRCODE = 'CF002', HINT = 'If the cluster was restored from a backup, see "After a restore" in docs/guides/fencing.md of coordd.';
	END IF;

	-- A writer is superseded by any later holder, and a reader by a later writer. Two holders with one revision have no order.
	IF given.epoch < stored.epoch OR (given.epoch = stored.epoch AND (
		given.all_revision < stored.write_revision
		OR (given.all_revision < stored.all_revision AND is_exclusive)
		OR (given.all_revision = stored.write_revision AND given.all_attempt <> stored.write_attempt)
		OR (given.all_revision = stored.all_revision AND given.all_attempt <> stored.all_attempt)
	)) THEN
		RAISE 'coordd_fence: stale token: % has a later holder', part[7] USING ERRCODE = 'CF001';
	END IF;

	-- Within an epoch, a reader leaves the last writer in the mark, and does not lower the mark of a later reader.
	IF NOT is_exclusive AND given.epoch = stored.epoch THEN
		IF given.all_revision <= stored.all_revision THEN
			RETURN;
		END IF;
		given.write_revision := stored.write_revision;
		given.write_attempt := stored.write_attempt;
	END IF;

	IF given <> stored THEN
		INSERT INTO fence_marks VALUES (given.*) ON CONFLICT (resource, slot) DO UPDATE SET
			epoch = excluded.epoch,
			write_revision = excluded.write_revision, write_attempt = excluded.write_attempt,
			all_revision = excluded.all_revision, all_attempt = excluded.all_attempt;
	END IF;
END
$$;
