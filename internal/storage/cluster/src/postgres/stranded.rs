//! The statements for stranded objects, which no row names and no sweep will find.

use super::{
    connection::{column, durably, sql},
    logs::object,
    session::Session,
};
use crate::{meta::Lost, objects::ObjectId};

/// One snapshot shows that an incarnation has ended, and all the rows that it has added.
macro_rules! stranded_objects {
    () => {
        "SELECT * FROM unnest($1::bigint[], $2::bigint[]) found(life, seq)
         WHERE NOT EXISTS (SELECT FROM broker WHERE life = found.life)
           AND NOT EXISTS (SELECT FROM life WHERE life = found.life AND NOT is_swept)
           AND NOT EXISTS (SELECT FROM object WHERE life = found.life AND seq = found.seq)
           AND NOT EXISTS (SELECT FROM segment WHERE life = found.life AND seq = found.seq)
           AND NOT EXISTS (SELECT FROM dead WHERE life = found.life AND seq = found.seq)"
    };
}

pub(super) async fn among(session: &Session, objects: Vec<ObjectId>) -> Result<Vec<ObjectId>, Lost> {
    let query = sql!(
        concat!(stranded_objects!(), " ORDER BY life, seq"),
        column(&objects, |it| it.incarnation.0),
        column(&objects, |it| it.seq),
    );
    Ok(column(&session.read(query).await?, |row| object(row, 0)))
}

pub(super) async fn free(session: &Session, objects: Vec<ObjectId>) -> Result<(), Lost> {
    let insert = sql!(
        concat!("INSERT INTO dead ", stranded_objects!(), " ON CONFLICT DO NOTHING RETURNING ", durably!()),
        column(&objects, |it| it.incarnation.0),
        column(&objects, |it| it.seq),
    );
    session.call(&session.commits, insert).await.map(drop)
}
