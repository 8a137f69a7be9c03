//! `/api/contents` and `/files`: the notebooks and files of one directory, as jupyter_server has them.

use actix_files::NamedFile;
use actix_web::http::StatusCode;
use actix_web::http::header::{
    CACHE_CONTROL, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, ContentDisposition, DispositionType, HeaderValue, LOCATION,
    X_CONTENT_TYPE_OPTIONS,
};
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_files::internal::Forwarded;
use nbos_web::{Body, Caller, Error};
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use crate::model::{Format, Kind, Model};
use crate::read::{ReadOptions, media_type};
use crate::{ApiPath, Contents, Disk, Homes, OutputSource, RenameListener};

/// A page among the files gets an origin of its own: its scripts cannot ask this gateway for anything in its reader's name.
const CONFINED: &str = "frame-ancestors 'self'; sandbox allow-scripts";

#[derive(Debug, Deserialize)]
pub(crate) struct GetQuery {
    /// The expected type: `file`, `notebook` or `directory`.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// The format of a file's content: `text` or `base64`.
    format: Option<String>,
    /// `0` leaves the content out.
    content: Option<String>,
    /// `1` adds a hash of the content.
    hash: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct CreateBody {
    /// The path of a file or directory to copy.
    copy_from: Option<String>,
    /// The type to create: `file`, `notebook` or `directory`.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// The extension of the new file's name.
    ext: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RenameBody {
    /// The new path.
    path: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct DownloadQuery {
    /// Any value makes browsers save the file instead of showing it.
    download: Option<String>,
    /// `1` accepts an older version, if the newest has stayed on another node.
    older: Option<String>,
}

pub(crate) async fn get(
    request: HttpRequest,
    shown: web::Query<GetQuery>,
    homes: web::Data<Homes>,
    outputs: web::Data<dyn OutputSource>,
    caller: Caller,
    disk: Disk,
) -> Result<HttpResponse, Error> {
    show(path_of(&request)?, &shown, &homes, &**outputs, &caller, disk).await
}

pub(crate) async fn show(
    path: ApiPath,
    shown: &GetQuery,
    homes: &Homes,
    outputs: &dyn OutputSource,
    caller: &Caller,
    disk: Disk,
) -> Result<HttpResponse, Error> {
    let format = shown
        .format
        .as_deref()
        .map(|format| Format::named(format).ok_or_else(|| Error::BadRequest(format!("Format '{format}' is invalid"))));
    let asked = ReadOptions {
        kind: shown.kind.as_deref().map(Kind::named),
        format: format.transpose()?,
        content: flag("Content", shown.content.as_deref(), true)?,
        hash: flag("Hash", shown.hash.as_deref(), false)?,
    };
    if asked.content && path.is_notebook() {
        outputs.update(caller.name(), &path).await;
    }
    let shown = path.clone();
    let size = match asked.content {
        true => disk.run(move |contents| Ok(contents.size(&shown))).await?,
        false => 0,
    };
    let _memory = homes.memory.take(size).await?;
    let shown = path.clone();
    let (older, doubt) = (disk.older(&path).await?, disk.doubt().await);
    let model = disk.run(move |contents| {
        if let Some(older) = older.as_ref().filter(|_| asked.content && contents.is_file(&path)) {
            return Err(Error::Refused(older.clone()));
        }
        let notices = older.into_iter().chain(doubt).map(|notice| notice.message);
        json(&contents.get(&path, asked)?.with_notices(notices))
    });
    let model = model.await?;
    if asked.content && shown.is_notebook() {
        disk.share_first(shown);
    }
    Ok(HttpResponse::Ok().content_type("application/json").body(model))
}

/// Something new whose name the gateway chooses: empty, or a copy.
pub(crate) async fn create(request: HttpRequest, disk: Disk, body: Body) -> Result<HttpResponse, Error> {
    create_in(path_of(&request)?, disk, body).await
}

pub(crate) async fn create_in(path: ApiPath, disk: Disk, body: Body) -> Result<HttpResponse, Error> {
    let wanted: CreateBody = body.json().await?;
    if let Some(from) = wanted.copy_from.as_deref().filter(|from| !from.is_empty()) {
        disk.refuse_older(&ApiPath::parse(from)?).await?;
    }
    let made = disk.run(move |contents| {
        if contents.is_file(&path) {
            return Err(Error::BadRequest("Cannot POST to files, use PUT instead.".to_owned()));
        }
        match wanted.copy_from.filter(|from| !from.is_empty()) {
            Some(from) => contents.copy(&ApiPath::parse(&from)?, &path),
            None => {
                let kind = wanted.kind.filter(|kind| !kind.is_empty());
                let kind = kind.as_deref().map_or(Kind::File, Kind::named);
                contents.new_untitled(&path, kind, wanted.ext.as_deref().unwrap_or_default())
            }
        }
    });
    let made = disk.shared(made.await?, None).await;
    described(StatusCode::CREATED, &made)
}

pub(crate) async fn put(
    request: HttpRequest,
    homes: web::Data<Homes>,
    caller: Caller,
    disk: Disk,
    body: Body,
) -> Result<HttpResponse, Error> {
    let path = path_of(&request)?;
    let length = request
        .headers()
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse().ok());
    let _memory = homes.memory.take(length.unwrap_or(u64::MAX)).await?;
    let mut saving = Forwarded::default();
    (saving.user, saving.path) = (caller.name().to_owned(), path.as_str().to_owned());
    saving.body = body.bytes(homes.options.max_bytes).await?;
    let (path, (status, body)) = Box::pin(disk.put(path, saving)).await?;
    let status = StatusCode::from_u16(status).map_err(|error| Error::Server(error.to_string()))?;
    Ok(answer(status, &path, body))
}

/// Renames.
pub(crate) async fn patch(
    request: HttpRequest,
    listener: web::Data<dyn RenameListener>,
    caller: Caller,
    disk: Disk,
    body: Body,
) -> Result<HttpResponse, Error> {
    let path = path_of(&request)?;
    let renamed: RenameBody = body.json().await?;
    let to = match renamed.path {
        Some(to) => ApiPath::parse(&to)?,
        None => path.clone(),
    };
    disk.refuse_older(&path).await?;
    let before = path.clone();
    let model = disk.run(move |contents| contents.rename(&path, &to)).await?;
    // Hosts with kernels in a folder rename their copies of it, before they hear that its files have gone.
    if before != model.path {
        listener.renamed(caller.name(), &before, &model.path).await;
    }
    let model = disk.shared(model, Some(&before)).await;
    described(StatusCode::OK, &model)
}

pub(crate) async fn delete(request: HttpRequest, disk: Disk) -> Result<HttpResponse, Error> {
    disk.change(&path_of(&request)?, Contents::delete).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// A file as it is, of any size, whole or in parts.
pub(crate) async fn download(
    request: HttpRequest,
    query: web::Query<DownloadQuery>,
    outputs: web::Data<dyn OutputSource>,
    caller: Caller,
    disk: Disk,
) -> Result<HttpResponse, Error> {
    let path = path_of(&request)?;
    if path.is_notebook() {
        outputs.update(caller.name(), &path).await;
    }
    if !flag("Older", query.older.as_deref(), false)? {
        disk.refuse_older(&path).await?;
    }
    let known = media_type(&path).map(|kind| kind.parse().expect("invariant: a media type"));
    let file = disk.run(move |contents| {
        let file = contents.open(&path)?;
        NamedFile::from_file(file, path.as_str()).map_err(|source| Error::FileFailed {
            path: path.to_string(),
            source,
        })
    });
    let mut file = file.await?;
    if let Some(known) = known {
        file = file.set_content_type(known);
    }
    let is_wanted = query.download.as_deref().is_some_and(|download| !download.is_empty());
    file = match is_wanted {
        true => {
            let name = file.content_disposition().parameters.clone();
            file.set_content_disposition(ContentDisposition {
                disposition: DispositionType::Attachment,
                parameters: name,
            })
        }
        false => file.disable_content_disposition(),
    };
    let mut response = file.into_response(&request);
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONFINED));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(response)
}

/// The path that a request is about. Its bytes must be UTF-8: the file of another name would be meant otherwise.
pub(crate) fn path_of(request: &HttpRequest) -> Result<ApiPath, Error> {
    ApiPath::parse(&parameter(request, "path")?)
}

pub(crate) fn parameter(request: &HttpRequest, name: &str) -> Result<String, Error> {
    let asked = || Error::NoSuchFile(request.path().to_owned());
    percent_decode_str(request.uri().path())
        .decode_utf8()
        .map_err(|_| asked())?;
    // The router has decoded all but `%`, `/` and `+`.
    let text = percent_decode_str(request.match_info().get(name).unwrap_or_default());
    Ok(text.decode_utf8().map_err(|_| asked())?.into_owned())
}

fn flag(name: &str, value: Option<&str>, otherwise: bool) -> Result<bool, Error> {
    match value {
        None => Ok(otherwise),
        Some("0") => Ok(false),
        Some("1") => Ok(true),
        Some(value) => Err(Error::BadRequest(format!(
            "{name} '{value}' is invalid: it must be 0 or 1"
        ))),
    }
}

pub(crate) fn location(path: &ApiPath) -> String {
    format!("/api/contents/{}", path.quoted())
}

pub(crate) fn json(model: &Model) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(model).map_err(|error| Error::Server(error.to_string()))
}

fn described(status: StatusCode, model: &Model) -> Result<HttpResponse, Error> {
    Ok(answer(status, &model.path, json(model)?.into()))
}

fn answer(status: StatusCode, path: &ApiPath, body: web::Bytes) -> HttpResponse {
    HttpResponse::build(status)
        .insert_header((LOCATION, location(path)))
        .content_type("application/json")
        .body(body)
}
