-- coordd_fence checks a fencing token of coordd, and keeps other holders of the lock out until the transaction ends.
-- Call it as the first statement after BEGIN. TRUNCATE and DDL commit implicitly, so nothing after them is fenced.
-- Callers need EXECUTE on the procedure, and SELECT, INSERT and UPDATE on fence_marks.
--
-- SQLSTATE CF001: the token is stale. A later holder has used the database.
-- SQLSTATE CF002: the token is incomparable. It belongs to another lock or cluster.
-- SQLSTATE CF003: the token is malformed.
-- SQLSTATE 25000: the call is outside a transaction.
-- SQLSTATE 40001: the transaction's snapshot lacks an earlier fenced transaction. Roll back, and retry.
--
-- The parameters are LONGBLOB so that no argument fails to convert, which would bypass the error handler.
{{create}} coordd_fence(lock_name LONGBLOB, token LONGBLOB) SQL SECURITY INVOKER COMMENT 'version {{version}}'
BEGIN
	-- With autocommit, the row would be unlocked after each statement. A savepoint is gone by then too, which is error 1305.
	BEGIN
		DECLARE EXIT HANDLER FOR 1305
			SIGNAL SQLSTATE '25000' SET MESSAGE_TEXT = 'coordd_fence: not in a transaction: run BEGIN first';
		SAVEPOINT coordd_fence;
		RELEASE SAVEPOINT coordd_fence;
	END;

	BEGIN
		-- A token is f1:CLUSTER:EPOCH:MODE:REVISION:SLOT:RESOURCE:KEY. Each of the last three is a name or its digest.
		DECLARE plain VARBINARY(64) DEFAULT CONCAT('[A-Za-z0-9._/', CHAR(37), '-]'); -- 37 is the percent sign
		DECLARE digest VARBINARY(64) DEFAULT '~[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]';
		DECLARE unprintable VARBINARY(64) DEFAULT '[^!-~]'; -- checked separately, because $ also matches before a final newline
		DECLARE old_snapshot VARBINARY(128) DEFAULT 'coordd_fence: old snapshot: roll back, and retry the transaction';
		DECLARE max_bigint BIGINT DEFAULT 9223372036854775807;
		DECLARE well_formed VARBINARY(512) DEFAULT CONCAT(
			'^f1:[0-9a-f]{16}:(0|[1-9][0-9]{0,18}):[xs]:[1-9][0-9]{0,18}',
			':(', plain, '{0,48}|', digest, '):(', plain, '{1,90}|', digest, '):(', plain, '{0,52}|', digest, ')$');

		DECLARE expected LONGBLOB DEFAULT lock_name;
		DECLARE message VARBINARY(128);
		DECLARE is_exclusive BOOLEAN;
		DECLARE given_resource, given_slot, given_cluster, given_attempt VARBINARY(90);
		DECLARE given_epoch, given_revision BIGINT UNSIGNED;
		DECLARE stored_cluster, stored_write_attempt, stored_all_attempt VARBINARY(90);
		DECLARE stored_epoch, stored_write_revision, stored_all_revision BIGINT;
		DECLARE counter VARBINARY(90);
		DECLARE first_mark, stored_mark, visible_mark VARBINARY(256); -- the columns of a mark in one string
		DECLARE stored_count, visible_count BIGINT;
		DECLARE attempts INT DEFAULT 0;
		DECLARE is_old, server_checks_snapshot BOOLEAN DEFAULT FALSE;

		-- An error alone does not end the transaction. A caller that ignores it must not be able to write.
		DECLARE EXIT HANDLER FOR SQLEXCEPTION
		BEGIN
			ROLLBACK AND NO CHAIN NO RELEASE;
			START TRANSACTION READ ONLY;
			RESIGNAL;
		END;

		-- Parse the token.
		IF token IS NULL OR LENGTH(token) > 256 OR token REGEXP unprintable OR token NOT REGEXP well_formed THEN
			SIGNAL SQLSTATE 'CF003' SET MESSAGE_TEXT = 'coordd_fence: malformed token: pass the whole token, which begins with f1:';
		END IF;
		SET given_cluster = SUBSTRING_INDEX(SUBSTRING_INDEX(token, ':', 2), ':', -1),
			given_epoch = CAST(SUBSTRING_INDEX(SUBSTRING_INDEX(token, ':', 3), ':', -1) AS UNSIGNED),
			is_exclusive = SUBSTRING_INDEX(SUBSTRING_INDEX(token, ':', 4), ':', -1) = 'x',
			given_revision = CAST(SUBSTRING_INDEX(SUBSTRING_INDEX(token, ':', 5), ':', -1) AS UNSIGNED),
			given_slot = SUBSTRING_INDEX(SUBSTRING_INDEX(token, ':', 6), ':', -1),
			given_resource = SUBSTRING_INDEX(SUBSTRING_INDEX(token, ':', 7), ':', -1),
			given_attempt = SUBSTRING_INDEX(SUBSTRING_INDEX(token, ':', -1), '/', -1);
		IF given_epoch > max_bigint OR given_revision > max_bigint THEN
			SIGNAL SQLSTATE 'CF003' SET MESSAGE_TEXT = 'coordd_fence: malformed token: a part is too large';
		END IF;

		-- Tokens contain the digest of a name that is too long or has other characters.
		IF expected REGEXP unprintable OR expected NOT REGEXP CONCAT('^(', plain, '{1,90}|', digest, ')$') THEN
			SET expected = CONCAT('~', REPLACE(REPLACE(LEFT(TO_BASE64(UNHEX(SHA2(expected, 256))), 43), '+', '-'), '/', '_'));
		END IF;
		IF NOT (given_resource <=> expected) THEN
			SET message = CONCAT('coordd_fence: the token is for lock ', given_resource);
			SIGNAL SQLSTATE 'CF002' SET MESSAGE_TEXT = message;
		END IF;

		-- A second row counts the fenced transactions of the mark, in all_revision. No token can have its name.
		SET counter = CONCAT('#', SHA2(given_resource, 256));
		SET first_mark = CONCAT_WS(' ', given_cluster, given_epoch,
			IF(is_exclusive, given_revision, 0), IF(is_exclusive, given_attempt, ''), given_revision, given_attempt);

		-- MariaDB can check the snapshot without making one, if it has innodb_snapshot_isolation. The statement is prepared on each
		-- call, because other servers cannot parse it, and the routine outlives an upgrade or a move to another server.
		-- It is a SELECT so that it never reaches a replica, which may lack the variable. It is a join because a list of keys would
		-- also lock the rows of other locks.
		IF LOCATE('MariaDB', VERSION()) > 0 THEN
			BEGIN
				DECLARE EXIT HANDLER FOR 1193 SET server_checks_snapshot = FALSE; -- unknown variable
				SET @coordd_fence = CONCAT('SET STATEMENT innodb_snapshot_isolation = ON FOR ',
					'SELECT 1 INTO @coordd_fence FROM fence_marks mark JOIN fence_marks counter USING (slot) ',
					'WHERE mark.resource = ', QUOTE(given_resource), ' AND counter.resource = ', QUOTE(counter),
					' AND slot = ', QUOTE(given_slot), ' FOR UPDATE');
				PREPARE coordd_fence FROM @coordd_fence; -- replaces the one of a call that has failed before its check
				SET server_checks_snapshot = TRUE;
			END;
		END IF;

		BEGIN
			-- If the session has innodb_snapshot_isolation, locking the rows can already fail. Callers do not retry that error.
			DECLARE EXIT HANDLER FOR 1020
				SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213, MESSAGE_TEXT = old_snapshot;

			-- Lock both rows. Unless the server checks the snapshot, also read them from it, and compare. The first attempt reads
			-- before it waits for the lock, so it may also differ because another transaction has just committed. The second
			-- reads while the rows are locked.
			SAVEPOINT coordd_fence;
			REPEAT
				IF NOT server_checks_snapshot THEN
					-- Only SELECT INTO reads from the snapshot. A missing row counts as the one that the INSERT makes.
					SELECT COALESCE(MAX(CONCAT_WS(' ', cluster, epoch, write_revision, write_attempt, all_revision, all_attempt)), first_mark)
						INTO visible_mark FROM fence_marks WHERE resource = given_resource AND slot = given_slot;
					SELECT COALESCE(MAX(all_revision), 0) INTO visible_count FROM fence_marks WHERE resource = counter AND slot = given_slot;
					SET attempts = attempts + 1;
					SET is_old = attempts = 2 AND (visible_mark <> stored_mark OR visible_count <> stored_count);

					-- If the caller has used no table, this discards the snapshot that those reads have made. The caller may yet wait
					-- for a row lock, and must then see what was committed meanwhile.
					ROLLBACK TO SAVEPOINT coordd_fence;
				END IF;

				INSERT INTO fence_marks (resource, slot, cluster, epoch, write_revision, write_attempt, all_revision, all_attempt)
					VALUES (given_resource, given_slot, given_cluster, given_epoch,
						IF(is_exclusive, given_revision, 0), IF(is_exclusive, given_attempt, ''), given_revision, given_attempt),
						(counter, given_slot, '', 0, 0, '', 0, '')
					ON DUPLICATE KEY UPDATE epoch = epoch;
				SELECT cluster, epoch, write_revision, write_attempt, all_revision, all_attempt
					INTO stored_cluster, stored_epoch, stored_write_revision, stored_write_attempt, stored_all_revision, stored_all_attempt
					FROM fence_marks WHERE resource = given_resource AND slot = given_slot FOR UPDATE;
				SELECT all_revision INTO stored_count FROM fence_marks WHERE resource = counter AND slot = given_slot FOR UPDATE;
				SET stored_mark = CONCAT_WS(' ', stored_cluster, stored_epoch,
					stored_write_revision, stored_write_attempt, stored_all_revision, stored_all_attempt);
			UNTIL server_checks_snapshot OR attempts = 2 OR (visible_mark = stored_mark AND visible_count = stored_count) END REPEAT;
			RELEASE SAVEPOINT coordd_fence;
		END;

		-- The check follows the wait for the rows. Otherwise a stale token would be told to retry, and under SERIALIZABLE every
		-- transaction that has to wait would fail.
		IF server_checks_snapshot THEN
			BEGIN
				DECLARE CONTINUE HANDLER FOR 1020 SET is_old = TRUE;
				EXECUTE coordd_fence;
				DEALLOCATE PREPARE coordd_fence;
			END;
		END IF;

		IF NOT (given_cluster <=> stored_cluster) THEN
			SET message = CONCAT('coordd_fence: the token is from cluster ', given_cluster, ', but the mark is from cluster ', stored_cluster);
			SIGNAL SQLSTATE 'CF002' SET MESSAGE_TEXT = message;
		END IF;

		-- A writer is superseded by any later holder, and a reader by a later writer. Two holders with one revision have no order.
		IF given_epoch < stored_epoch OR (given_epoch = stored_epoch AND (
			given_revision < stored_write_revision
			OR (given_revision < stored_all_revision AND is_exclusive)
			OR (given_revision = stored_write_revision AND given_attempt <> stored_write_attempt)
			OR (given_revision = stored_all_revision AND given_attempt <> stored_all_attempt)
		)) THEN
			SIGNAL SQLSTATE 'CF001' SET MESSAGE_TEXT = 'coordd_fence: stale token: the lock has a later holder';
		END IF;

		-- A read before this call has fixed a snapshot. If that lacks a fenced transaction, it also lacks its writes.
		-- The mark is compared too, because earlier releases raise it without counting.
		IF is_old THEN
			SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213, MESSAGE_TEXT = old_snapshot;
		END IF;

		-- Counting also makes Galera order the fenced transactions of its nodes, because they all change this row.
		UPDATE fence_marks SET all_revision = all_revision + 1 WHERE resource = counter AND slot = given_slot;

		-- Within an epoch, a reader leaves the last writer in the mark, and does not lower the mark of a later reader.
		IF is_exclusive OR given_epoch > stored_epoch THEN
			UPDATE fence_marks SET epoch = given_epoch,
				write_revision = IF(is_exclusive, given_revision, 0), write_attempt = IF(is_exclusive, given_attempt, ''),
				all_revision = given_revision, all_attempt = given_attempt
				WHERE resource = given_resource AND slot = given_slot;
		ELSEIF given_revision > stored_all_revision THEN
			UPDATE fence_marks SET all_revision = given_revision, all_attempt = given_attempt
				WHERE resource = given_resource AND slot = given_slot;
		END IF;
	END;
END
