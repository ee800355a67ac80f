//! A web server whose users stay logged in while its instances are deployed again.
//!
//! The sessions are in the memory of the instances, each with a copy at another one. When an instance stops, the others take its
//! sessions over. Start each instance in a shell of its own:
//!
//! ```text
//! SWIMRING_DEV=1 cargo run --example sessions -- 127.0.0.1:8001
//! SWIMRING_DEV=1 cargo run --example sessions -- 127.0.0.1:8002
//! curl -c jar -X POST http://127.0.0.1:8001/login/ada
//! curl -b jar http://127.0.0.1:8002/
//! ```

use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};
use swimring::{Builder, DeclaredMap, MapError, MapOf, Method, Turn};

#[derive(Clone, Serialize, Deserialize)]
struct Session {
    user: String,
    visits: u32,
}

/// The sessions of all instances, by the id in the browser's cookie.
const SESSIONS: MapOf<str, Session> = MapOf::new("sessions").expires_after(Duration::from_secs(3_600));
const VISIT: Method<Session, (), Result<Session, ()>> = Method::new("session.visit");

type Sessions = DeclaredMap<str, Session>;

/// Runs at the instance that owns the session.
fn visit(session: &mut Option<Session>, _: (), _: &mut Turn<Session>) -> Result<Session, ()> {
    let session = session.as_mut().ok_or(())?;
    session.visits += 1;
    Ok(session.clone())
}

/// The session id from the cookie.
fn id_in(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get(header::COOKIE)?.to_str().ok()?;
    cookies.split(';').find_map(|cookie| cookie.trim().strip_prefix("session=")).filter(|id| !id.is_empty())
}

async fn login(State(sessions): State<Sessions>, Path(user): Path<String>) -> Result<Response, MapError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the system has randomness");
    let id = format!("{:032x}", u128::from_le_bytes(bytes));
    sessions.put(&id, &Session { user, visits: 0 }).await?;
    let cookie = format!("session={id}; HttpOnly; SameSite=Strict; Path=/");
    Ok(([(header::SET_COOKIE, cookie)], "welcome\n").into_response())
}

async fn home(State(sessions): State<Sessions>, headers: HeaderMap) -> Result<Response, MapError> {
    let Some(id) = id_in(&headers) else {
        return Ok((StatusCode::UNAUTHORIZED, "log in first\n").into_response());
    };
    Ok(match sessions.call(VISIT, id, &()).await? {
        Ok(Session { user, visits }) => format!("{user}, this is visit {visits}\n").into_response(),
        Err(()) => (StatusCode::UNAUTHORIZED, "the session is over: log in again\n").into_response(),
    })
}

async fn logout(State(sessions): State<Sessions>, headers: HeaderMap) -> Result<&'static str, MapError> {
    if let Some(id) = id_in(&headers) {
        sessions.delete(id).await?;
    }
    Ok("goodbye\n")
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let http = std::env::args().nth(1).unwrap_or("127.0.0.1:0".into());
    let node = Builder::from_env()?.map(SESSIONS).creating_method(VISIT, visit).start().await?;
    node.ready().await?;
    let router = Router::new()
        .route("/login/{user}", post(login))
        .route("/logout", post(logout))
        .route("/", get(home))
        .with_state(node.open(SESSIONS));
    let listener = tokio::net::TcpListener::bind(http).await?;
    println!("http://{} gossip {}", listener.local_addr()?, node.gossip_address());
    // After a signal, the other instances take the sessions over.
    Ok(swimring::serve(listener, router, &node).await?)
}
