//! A session on its way out of the cluster: as one file for its owner, or as an index and single chunks for a backup.

use std::rc::Rc;

use actix_web::http::header::CONTENT_DISPOSITION;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use nbos_objects::BlobId;
use nbos_objects::export::{self, Index};
use nbos_web::{Body, Error};
use serde::Deserialize;
use serde_json::json;

use crate::app::App;
use crate::audit;

/// So many chunks are on their way at once, which keeps a disk and a link busy.
pub(super) const CHUNKS_AT_ONCE: usize = 4;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Export {
    /// The point or mark to export. The default is the present state.
    at: Option<String>,
    /// The variables to export, with commas between them. The text of the cells is then left out too.
    only: Option<String>,
    /// Whether the file gets the environment variables that cells have set, and the values of `%store`.
    secrets: bool,
}

pub(super) async fn export(
    request: HttpRequest,
    path: web::Path<String>,
    app: web::Data<App>,
) -> Result<HttpResponse, Error> {
    let asked = web::Query::<Export>::from_query(request.query_string());
    let Export { at, only, secrets } = asked.map_err(|error| Error::BadRequest(error.to_string()))?.0;
    audit::detail(&request, json!({"at": at, "only": only, "secrets": secrets}));
    let source = app.cluster.kernel(&path).await?;
    let spec = (&super::imports::portable(&app.cluster.view().spec_of(&source))).into();
    let mut index = Index::new(source.id, spec, app.cluster.read_image(&source, at).await?);
    index.image.leave_project();
    if !secrets {
        index.image.drop_secrets();
    }
    if let Some(names) = only {
        let names: Vec<&str> = names.split(',').collect();
        index.image.keep_only(&names).map_err(Error::BadRequest)?;
    }
    let held = Rc::new(app.cluster.hold_at_source(&source, &index.image).await?);
    let entries = stream::iter(index.image.chunks()).map(move |id| {
        let held = Rc::clone(&held);
        async move { Ok::<_, Error>(stream::iter(export::entry(id, held.get(id).await?).map(Ok))) }
    });
    // A failure breaks the answer off, so that no client takes a part for the whole.
    let file = stream::iter([Ok::<_, Error>(export::head(&index.to_json()))])
        .chain(entries.buffered(CHUNKS_AT_ONCE).try_flatten())
        .chain(stream::iter([Ok(export::END)]))
        .try_filter(|piece| std::future::ready(!piece.is_empty()));
    Ok(HttpResponse::Ok()
        .content_type("application/x-tar")
        .insert_header((
            CONTENT_DISPOSITION,
            format!("attachment; filename=\"{}.nbos\"", source.id),
        ))
        .streaming(file))
}

/// The index of all that the session has, with the name of the hold in a header.
pub(super) async fn hold(path: web::Path<String>, app: web::Data<App>, body: Body) -> Result<HttpResponse, Error> {
    body.ignore().await?;
    let source = app.cluster.kernel(&path).await?;
    let image = app.cluster.read_image(&source, None).await?;
    let held = app.cluster.hold_at_source(&source, &image).await?;
    Ok(HttpResponse::Created()
        .content_type("application/json")
        .insert_header(("nbos-hold", held.into_name()))
        .body(Index::new(source.id, source.spec, image).to_json()))
}

pub(super) async fn chunk(path: web::Path<(String, String)>, app: web::Data<App>) -> Result<Bytes, Error> {
    let id =
        BlobId::from_hex(&path.1).ok_or_else(|| Error::BadRequest("this is not the name of a chunk".to_owned()))?;
    app.cluster.held(&path.0)?.get(id).await
}

pub(super) async fn release(path: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    app.cluster.held(&path)?.release();
    Ok(HttpResponse::NoContent().finish())
}
