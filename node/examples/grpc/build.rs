//! Generates the server and the client. With a `.proto` file, use `tonic-prost-build` instead.

use tonic_build::manual::{Builder, Method, Service};

fn method(name: &str, route: &str, input: &str) -> Method {
    let method = Method::builder().name(name).route_name(route).codec_path("tonic_prost::ProstCodec");
    method.input_type(input).output_type("crate::Count").build()
}

fn main() {
    let service = Service::builder().package("counter").name("Counter");
    let service =
        service.method(method("hit", "Hit", "crate::Hit")).method(method("total", "Total", "crate::Everything"));
    Builder::new().compile(&[service.build()]);
}
