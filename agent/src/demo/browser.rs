//! Opens the page in a browser, without revealing its token.
//!
//! A browser gets its address as an argument, which other users of this machine can see. So it gets
//! one that redirects to the page, and only for this user.
//!
//! That is a private file, except on Linux, where sandboxed browsers cannot read temporary files.
//! There, it is a server that checks the user of its client, which other systems do not reveal.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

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

pub(super) async fn open(page: String, private_folder: &Path) -> Result<(), Failure> {
    let address: OsString = if platform::CAN_IDENTIFY_CLIENTS {
        serve_redirect(page).await?.into()
    } else {
        write_redirect(&page, private_folder).map_err(Failure::failed)?.into()
    };

    if open::that_detached(address).is_err() {
        output::line("No browser found: open the address above.")?;
    }
    Ok(())
}

fn write_redirect(page: &str, private_folder: &Path) -> io::Result<PathBuf> {
    let path = private_folder.join("open.html");
    fs::write(
        &path,
        format!(r#"<!doctype html><meta http-equiv="refresh" content="0;url={page}">"#),
    )?;
    Ok(path)
}

/// Returns an address that redirects once.
async fn serve_redirect(page: String) -> Result<String, Failure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Failure::failed)?;
    let server = listener.local_addr().map_err(Failure::failed)?;
    let path = format!("/{}", new_token()?);

    let page = Arc::new(Mutex::new(Some(page)));
    let handler = async move |ConnectInfo(client)| redirect(&page, client, server).await;
    let app = Router::new().route(&path, get(handler));
    let app = app.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(format!("http://{server}{path}"))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_in_the_private_file_and_not_in_its_path() {
        let folder = platform::demo_folder().expect("a folder");

        let path = write_redirect("http://127.0.0.1:1/#token=t0k", folder.path()).expect("written");

        assert_eq!(path, folder.path().join("open.html"));
        let content = fs::read_to_string(path).expect("read");
        assert!(content.contains(r#"content="0;url=http://127.0.0.1:1/#token=t0k""#), "{content}");
    }
}
