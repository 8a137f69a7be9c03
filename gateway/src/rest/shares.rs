//! `/api/cluster/kernels/{id}/shares`: who besides its owner may use a kernel.

use actix_web::{HttpRequest, HttpResponse, web};
use nbos_control::PeopleCommand;
use nbos_protocol::users::Access;
use nbos_web::{Body, Error};
use serde::Deserialize;
use serde_json::json;

use super::tokens;
use crate::app::App;
use crate::audit;

#[derive(Deserialize)]
struct Share {
    /// `read` shows the kernel's outputs, and `run` also allows running cells. `own` is refused.
    access: Access,
}

pub(super) async fn list(id: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let kernel = app.cluster.kernel(&id).await?;
    let shares = app.cluster.view().people.shares.get(&kernel.id).cloned();
    Ok(HttpResponse::Ok().json(shares.unwrap_or_default()))
}

pub(super) async fn put(
    request: HttpRequest,
    path: web::Path<(String, String)>,
    app: web::Data<App>,
    body: Body,
) -> Result<HttpResponse, Error> {
    let Share { access } = body.json().await?;
    if access == Access::Own {
        return Err(Error::BadRequest("`access` must be `read` or `run`".to_owned()));
    }
    audit::detail(&request, json!({"access": access}));
    set(path.into_inner(), Some(access), &app).await
}

pub(super) async fn delete(path: web::Path<(String, String)>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    set(path.into_inner(), None, &app).await
}

async fn set((id, user): (String, String), access: Option<Access>, app: &App) -> Result<HttpResponse, Error> {
    tokens::check_name(&user)?;
    let kernel = app.cluster.kernel(&id).await?;
    if kernel.spec.owner() == user {
        return Err(Error::BadRequest(format!("{user} owns this kernel")));
    }
    app.cluster
        .change_people(PeopleCommand::Share {
            kernel: kernel.id,
            user,
            access,
        })
        .await?;
    Ok(HttpResponse::NoContent().finish())
}
