//! The way of a `PUT`: to this disk, or as a piece of a file to the gateway that has the earlier pieces.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use actix_web::ResponseError;
use actix_web::body::MessageBody;
use actix_web::http::StatusCode;
use futures_util::future::join;
use nbos_files::internal::{Collect, Forwarded, Reply, Route};
use nbos_protocol::internal::ErrorCode;
use nbos_web::Error;
use serde_json::{Value, json};

use crate::handlers::json;
use crate::model::{Kind, Model};
use crate::pieces::{FIRST, LAST, not_begun, overtaken};
use crate::save::{Saved, Upload};
use crate::{ApiPath, Contents, Disk, Homes};

/// An upload that sends no piece for so long counts as given up when another one begins.
const RIVALS_TIME: Duration = Duration::from_secs(5);

/// Takes the pieces that other gateways pass on.
pub fn collect(homes: Arc<Homes>) -> Collect {
    Arc::new(move |request| {
        let disk = homes.of(&request.user);
        Box::pin(async move {
            Box::pin(disk.take_forwarded(&request)).await.unwrap_or_else(|error| {
                let body = error.error_response().into_body().try_into_bytes();
                (error.status_code().as_u16(), body.unwrap_or_default())
            })
        })
    })
}

impl Disk {
    /// Gives the path that was saved, and the answer.
    pub(crate) async fn put(&self, path: ApiPath, request: Forwarded) -> Result<(ApiPath, Reply), Error> {
        let Some(upload) = self.parse(&request).await? else {
            let made = self
                .run(move |contents| contents.new_untitled(&path, Kind::File, ""))
                .await?;
            let made = self.shared(made, None).await;
            return Ok((made.path.clone(), reply(&made, Saved::New)?));
        };
        let (route, is_first) = (self.route(&path, &upload).await?, upload.chunk == Some(FIRST));
        if let Some(route) = &route {
            match route.forward(&request).await {
                // This gateway can take a new upload that the collector of an earlier one cannot.
                None | Some(Err(_) | Ok((500.., _))) if is_first => {}
                None if route.ends_here() => {}
                // This disk may have the pieces of an attempt that another one has replaced.
                None => return Err(not_begun(&path)),
                Some(reply) => return Ok((path.clone(), reply.map_err(|why| stuck(&path, &why))?)),
            }
        }
        drop(request);
        let reply = self.take(path.clone(), upload, route.as_ref()).await?;
        Ok((path, reply))
    }

    async fn take_forwarded(&self, request: &Forwarded) -> Result<Reply, Error> {
        let path = ApiPath::parse(&request.path)?;
        let is_name = ApiPath::parse(&request.user).is_ok_and(|home| !home.is_root() && home.name() == request.user);
        if !is_name {
            return Err(Error::Unauthorized);
        }
        let upload = self.parse(request).await?.ok_or_else(|| not_begun(&path))?;
        match self.route(&path, &upload).await?.filter(Route::ends_here) {
            Some(route) => self.take(path, upload, Some(&route)).await,
            None => Err(stuck(&path, "its gateway does not collect it any more")),
        }
    }

    async fn take(&self, path: ApiPath, upload: Upload, route: Option<&Route>) -> Result<Reply, Error> {
        let (chunk, admission, target) = (upload.chunk, upload.admission, path.clone());
        let (model, saved) = self.run(move |contents| contents.put(&target, upload)).await?;
        if chunk == Some(FIRST) && model.kind == Kind::File {
            self.begin(&path, admission, route).await?;
        }
        let model = match route {
            None => self.shared(model, None).await,
            Some(route) if chunk == Some(LAST) => join(self.shared(model, None), route.end()).await.0,
            Some(_) => model,
        };
        reply(&model, saved)
    }

    /// Brings further pieces to this gateway. An upload without a name waits until a running rival has sent a piece, and was refused.
    async fn begin(&self, path: &ApiPath, admission: Option<u64>, route: Option<&Route>) -> Result<(), Error> {
        let has_rival_elsewhere = match route {
            Some(route) => route.begin().await.map_err(|why| stuck(path, &why))?,
            None => false,
        };
        let Some(admission) = admission else { return Ok(()) };
        let admit = |has_waited| {
            let path = path.clone();
            self.run_now(move |contents| contents.admit(&path, admission, has_waited))
        };
        if !has_rival_elsewhere && admit(false).await? {
            return Ok(());
        }
        tokio::time::sleep(RIVALS_TIME).await;
        match route.is_none_or(Route::ends_here) {
            true => admit(true).await.map(drop),
            false => Err(overtaken(path)),
        }
    }

    /// `None` for a whole file, and where all gateways have one disk.
    async fn route(&self, path: &ApiPath, upload: &Upload) -> Result<Option<Route>, Error> {
        let is_piece = upload.chunk.is_some() && upload.kind != Some(Kind::Directory);
        match self
            .files
            .as_ref()
            .filter(|_| is_piece && self.contents.folder_of(path).is_none())
        {
            Some(_) if !self.catch_up().await => Err(stuck(path, "the control nodes do not answer")),
            files => Ok(files.map(|files| Route::to(files, &path.below(self.root())))),
        }
    }

    async fn parse(&self, request: &Forwarded) -> Result<Option<Upload>, Error> {
        let request = request.clone();
        self.run_now(move |contents| {
            let body = match request.body.trim_ascii() {
                b"" => Value::Null,
                // As Python reads it: notebooks have numbers that are none.
                text => nbos_notebook::parse(text).map_err(|error| Error::BadRequest(format!("not JSON: {error}")))?,
            };
            upload(contents, &request.user, body)
        })
        .await
    }
}

fn reply(model: &Model, saved: Saved) -> Result<Reply, Error> {
    let status = match saved {
        Saved::New => StatusCode::CREATED,
        Saved::Changed => StatusCode::OK,
    };
    Ok((status.as_u16(), json(model)?.into()))
}

fn stuck(path: &ApiPath, why: &str) -> Error {
    Error::Refused(ErrorCode::UploadStuck.refusal(format!("the upload of {path} cannot go on: {why}")))
}

/// What a `PUT` brings; `None` for an empty body.
fn upload(contents: &Contents, user: &str, body: Value) -> Result<Option<Upload>, Error> {
    let mut body = match body {
        Value::Null => return Ok(None),
        Value::Object(body) if body.is_empty() => return Ok(None),
        Value::Object(body) => body,
        _ => return Err(Error::BadRequest("the body must be a JSON object".to_owned())),
    };
    let text = |value: Option<&Value>| {
        value
            .and_then(Value::as_str)
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    if text(body.get("copy_from")).is_some() {
        return Err(Error::BadRequest("Cannot copy with PUT, only POST".to_owned()));
    }
    if let Some(path) = text(body.get("path")) {
        contents.refuse_hidden("create", &ApiPath::parse(&path)?)?;
    }
    let chunk = body.get("chunk").and_then(Value::as_i64);
    let has_no_name = body.get("upload").is_none_or(Value::is_null);
    Ok(Some(Upload {
        kind: text(body.get("type")).as_deref().map(Kind::named),
        format: text(body.get("format")),
        chunk,
        admission: (chunk == Some(FIRST) && has_no_name).then(|| RandomState::new().hash_one(())),
        sender: json!([user, body.get("upload")]).to_string(),
        content: body.remove("content").filter(|content| !content.is_null()),
    }))
}
