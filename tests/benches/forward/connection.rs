//! A connection of quinn without Swimring, with quinn's default settings.

use std::net::SocketAddr;

use quinn::{Connection, Endpoint};
use tokio::runtime::Runtime;

use crate::tls;

/// Connects two runtimes over loopback. Returns the client's end and the server's.
pub(crate) fn connect(client: &Runtime, server: &Runtime) -> (Connection, Connection) {
    let (config, certificate) = tls::server_config();
    let listen: SocketAddr = "127.0.0.1:0".parse().expect("the address is valid");
    let endpoint = server.block_on(async { Endpoint::server(config, listen) }).expect("the endpoint can be created");
    let address = endpoint.local_addr().expect("the socket is bound");
    let accepted = server.spawn(async move { endpoint.accept().await?.await.ok() });
    let config = tls::client_config(certificate);
    client.block_on(async {
        let endpoint = Endpoint::client(listen).expect("the endpoint can be created");
        let dialling = endpoint.connect_with(config, address, tls::SERVER_NAME).expect("the configuration is valid");
        dialling.await.ok().zip(accepted.await.ok().flatten()).expect("the connection succeeds")
    })
}
