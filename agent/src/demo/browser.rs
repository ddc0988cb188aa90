//! Opens the page in a browser, without revealing its token.
//!
//! A browser gets its address as an argument, which other users of this machine can see. So it gets
//! one that redirects to the page only once, and only for this user.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::http::StatusCode;
use axum::response::Redirect;
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::Mutex;

use super::routes::ErrorResponse;
use super::token::new_token;
use crate::exit::Failure;
use crate::{output, platform};

pub(super) async fn open(page: String) -> Result<(), Failure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Failure::failed)?;
    let server = listener.local_addr().map_err(Failure::failed)?;
    let path = format!("/{}", new_token()?);

    let page = Arc::new(Mutex::new(Some(page)));
    let handler = async move |ConnectInfo(client)| redirect(&page, client, server).await;
    let app = Router::new().route(&path, get(handler));
    let app = app.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, app).into_future());

    if open::that_detached(format!("http://{server}{path}")).is_err() {
        output::line("No browser found: open the address above.")?;
    }
    Ok(())
}

async fn redirect(
    page: &Mutex<Option<String>>,
    client: SocketAddr,
    server: SocketAddr,
) -> Result<Redirect, ErrorResponse> {
    let is_own_client = match (client, server) {
        (SocketAddr::V4(client), SocketAddr::V4(server)) => platform::is_own_client(client, server),
        _ => false,
    };
    if !is_own_client {
        let text = "this address is for the user who runs the demo; open the one that was printed";
        return Err(ErrorResponse::new(StatusCode::FORBIDDEN, text));
    }

    let page = page.lock().await.take().ok_or_else(|| {
        let text = "this address works once; open the one that was printed";
        ErrorResponse::new(StatusCode::GONE, text)
    })?;
    Ok(Redirect::to(&page))
}
