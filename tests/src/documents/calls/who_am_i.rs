//! A gRPC service that replies with the name of its caller. It needs no code generator.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::extract::ConnectInfo;
use axum::http;
use bytes::{Buf as _, BufMut as _, Bytes};
use chitchat::StreamPeer;
use chitchat::tls::PeerIdentity;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub(super) async fn call(channel: Channel) -> Result<Bytes, Status> {
    call_with(Grpc::new(channel)).await
}

/// Has the same bounds as a generated client.
pub(super) async fn call_with<T>(mut client: Grpc<T>) -> Result<Bytes, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody:
        axum::body::HttpBody<Data = Bytes, Error: Into<axum::BoxError> + Send> + Send + 'static,
{
    client.ready().await.map_err(|error| Status::from_error(error.into()))?;
    let method = "/WhoAmI/Get".parse().unwrap();
    Ok(client.unary(Request::new(Bytes::new()), method, RawCodec).await?.into_inner())
}

#[derive(Clone)]
pub(super) struct Service;

impl tonic::server::NamedService for Service {
    const NAME: &str = "WhoAmI";
}

impl tower::Service<http::Request<Body>> for Service {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let handler = tower::service_fn(name_caller);
        Box::pin(
            async move { Ok(tonic::server::Grpc::new(RawCodec).unary(handler, request).await) },
        )
    }
}

async fn name_caller(request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
    let caller = match request.extensions().get::<ConnectInfo<StreamPeer>>() {
        Some(on_stream) => on_stream.node_id.to_string(),
        None => request.extensions().get::<PeerIdentity>().unwrap().node_id.to_string(),
    };
    Ok(Response::new(caller.into()))
}

pub(super) struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
