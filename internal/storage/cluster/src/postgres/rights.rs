//! The owner and the grants of tables that a broker adds to an existing cluster. Other roles and backups must keep working.

/// A block of PL/pgSQL that runs `create`, and gives all that it creates the owner and the grants of `broker`.
///
/// A grant counts only if `object` has it too, so that a role which only watches the brokers cannot read records.
/// A role that may not give a table away grants the rights to the owner instead.
pub(super) fn with_inherited_rights(create: &str) -> String {
    let own = "SELECT oid, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind, oid::regclass::text AS name FROM pg_class
               WHERE relnamespace = model.relnamespace AND relkind IN ('r', 'S') AND pg_get_userbyid(relowner) = current_user
               UNION ALL SELECT oid, 'FUNCTION', oid::regprocedure::text FROM pg_proc
               WHERE pronamespace = model.relnamespace AND pg_get_userbyid(proowner) = current_user";
    let grants = "SELECT grantee, privilege_type, is_grantable FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))";
    // A sequence gets its owner from its table, so tables come first.
    format!(
        "DECLARE model record; earlier oid[]; added record; given record;
         BEGIN
             SELECT relnamespace, relowner INTO model FROM pg_class WHERE oid = 'broker'::regclass;
             earlier = ARRAY(SELECT oid FROM ({own}) own);
             {create}
             FOR added IN SELECT * FROM ({own}) own WHERE oid <> ALL(earlier) ORDER BY kind DESC LOOP
                 IF added.kind <> 'SEQUENCE' AND pg_get_userbyid(model.relowner) <> current_user THEN
                     BEGIN
                         EXECUTE format('ALTER %s %s OWNER TO %s', added.kind, added.name, model.relowner::regrole);
                     EXCEPTION WHEN insufficient_privilege THEN NULL;
                     END;
                 END IF;
                 FOR given IN
                     SELECT grantee, is_grantable, string_agg(privilege_type, ', ') AS rights
                     FROM ({grants} WHERE oid = 'broker'::regclass INTERSECT {grants} WHERE oid = 'object'::regclass
                           EXCEPT {grants} WHERE oid = added.oid) missing
                     WHERE added.kind = 'TABLE' OR (added.kind = 'SEQUENCE' AND privilege_type = 'SELECT') GROUP BY 1, 2
                 LOOP
                     EXECUTE format('GRANT %s ON %s %s TO %s %s', given.rights, added.kind, added.name,
                                    CASE given.grantee WHEN 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END,
                                    CASE WHEN given.is_grantable THEN 'WITH GRANT OPTION' END);
                 END LOOP;
             END LOOP;
         END;"
    )
}
