//! `/api/contents/PATH/checkpoints` and `/api/contents/PATH/trust`.
//!
//! Only files have checkpoints. Below a directory these are ordinary names, and training code makes a folder `checkpoints` all the time.

use actix_web::http::header::LOCATION;
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_web::{Body, Caller, Error};

use crate::handlers::{GetQuery, create_in, location, parameter, path_of, show};
use crate::{ApiPath, Contents, Disk, Homes, OutputSource};

pub(crate) async fn checkpoints(
    request: HttpRequest,
    shown: web::Query<GetQuery>,
    homes: web::Data<Homes>,
    outputs: web::Data<dyn OutputSource>,
    caller: Caller,
    disk: Disk,
) -> Result<HttpResponse, Error> {
    let path = path_of(&request)?;
    if let Some(whole) = ordinary(&disk, &path, "checkpoints").await? {
        return show(whole, &shown, &homes, &**outputs, &caller, disk).await;
    }
    let checkpoints = disk.run(move |contents| contents.checkpoints(&path)).await?;
    Ok(HttpResponse::Ok().json(checkpoints))
}

pub(crate) async fn create_checkpoint(request: HttpRequest, disk: Disk, body: Body) -> Result<HttpResponse, Error> {
    let path = path_of(&request)?;
    if let Some(whole) = ordinary(&disk, &path, "checkpoints").await? {
        return create_in(whole, disk, body).await;
    }
    body.ignore().await?;
    let location = format!("{}/checkpoints/", location(&path));
    let made = disk.change(&path, Contents::create_checkpoint).await?;
    Ok(HttpResponse::Created()
        .insert_header((LOCATION, location + made.id))
        .json(made))
}

pub(crate) async fn restore_checkpoint(request: HttpRequest, disk: Disk, body: Body) -> Result<HttpResponse, Error> {
    let (path, id) = (path_of(&request)?, parameter(&request, "id")?);
    if let Some(whole) = ordinary(&disk, &path, &format!("checkpoints/{id}")).await? {
        return create_in(whole, disk, body).await;
    }
    body.ignore().await?;
    disk.change(&path, move |contents, path| contents.restore_checkpoint(path, &id))
        .await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(crate) async fn delete_checkpoint(request: HttpRequest, disk: Disk) -> Result<HttpResponse, Error> {
    let (path, id) = (path_of(&request)?, parameter(&request, "id")?);
    match ordinary(&disk, &path, &format!("checkpoints/{id}")).await? {
        Some(whole) => disk.change(&whole, Contents::delete).await?,
        None => {
            disk.change(&path, move |contents, path| contents.delete_checkpoint(path, &id))
                .await?
        }
    }
    Ok(HttpResponse::NoContent().finish())
}

pub(crate) async fn trust(request: HttpRequest, disk: Disk, body: Body) -> Result<HttpResponse, Error> {
    let path = path_of(&request)?;
    if let Some(whole) = ordinary(&disk, &path, "trust").await? {
        return create_in(whole, disk, body).await;
    }
    body.ignore().await?;
    disk.change(&path, Contents::trust).await?;
    Ok(HttpResponse::Created().finish())
}

/// The whole path of a request, if the part before `rest` is a directory.
async fn ordinary(disk: &Disk, path: &ApiPath, rest: &str) -> Result<Option<ApiPath>, Error> {
    let before = path.clone();
    let is_directory = disk.run(move |contents| Ok(contents.is_directory(&before))).await?;
    is_directory
        .then(|| ApiPath::parse(&format!("{path}/{rest}")))
        .transpose()
}
