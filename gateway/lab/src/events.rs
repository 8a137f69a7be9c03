//! `GET /api/events/subscribe`: a WebSocket for what happens on the server. Nothing does that JupyterLab knows; without the connection it would
//! ask for one again and again.

use actix_web::{HttpRequest, HttpResponse, web};
use actix_ws::Message;
use nbos_web::Error;

use crate::Lab;

/// JupyterLab sends nothing here.
const MAX_FRAME: usize = 4_096;

pub(crate) async fn subscribe(
    request: HttpRequest,
    payload: web::Payload,
    lab: web::Data<Lab>,
) -> Result<HttpResponse, Error> {
    let (response, mut session, stream) =
        actix_ws::handle(&request, payload).map_err(|error| Error::NotWebSocket(error.to_string()))?;
    let mut stream = stream.max_frame_size(MAX_FRAME);
    let (ping_every, patience) = (lab.options.ping_interval, lab.options.pong_timeout);
    actix_web::rt::spawn(async move {
        let mut silent = std::time::Duration::ZERO;
        while silent < patience {
            match tokio::time::timeout(ping_every, stream.recv()).await {
                Ok(Some(Ok(Message::Close(reason)))) => {
                    let _ = tokio::time::timeout(ping_every, session.close(reason)).await;
                    return;
                }
                Ok(Some(Ok(Message::Ping(sent)))) => {
                    if session.pong(&sent).await.is_err() {
                        return;
                    }
                }
                Ok(Some(Ok(_))) => silent = std::time::Duration::ZERO,
                Ok(Some(Err(_)) | None) => return,
                Err(_) => {
                    silent += ping_every;
                    if session.ping(b"").await.is_err() {
                        return;
                    }
                }
            }
        }
    });
    Ok(response)
}
