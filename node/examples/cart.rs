//! A shopping cart whose type gains a field during a rolling deploy, while a customer continues shopping.
//!
//! ```text
//! cargo run --example cart
//! ```
//!
//! Both builds of the shop are in this file, and their three instances run in this process.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use swimring::cluster::Name;
use swimring::{Builder, Swimring, certs};

/// The shop as it runs today.
mod first {
    use swimring::{Builder, MapOf, Method};

    #[derive(Default, serde::Serialize, serde::Deserialize)]
    pub(crate) struct Cart {
        items: Vec<String>,
    }

    pub(crate) const CARTS: MapOf<str, Cart> = MapOf::new("carts");
    pub(crate) const ADD: Method<Cart, String, ()> = Method::new("cart.add");

    pub(crate) fn shop(builder: Builder) -> Builder {
        builder.map(CARTS).method(ADD, |cart, item, _| cart.items.push(item))
    }
}

/// The next build has a discount.
mod second {
    use swimring::{Builder, MapOf, Method};

    #[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
    pub(crate) struct Cart {
        /// Carts of the first build lack it.
        #[serde(default)]
        pub(crate) discount_percent: u8,
        pub(crate) items: Vec<String>,
    }

    pub(crate) const CARTS: MapOf<str, Cart> = MapOf::new("carts");
    const ADD: Method<Cart, String, ()> = Method::new("cart.add");
    pub(crate) const DISCOUNT: Method<Cart, u8, ()> = Method::new("cart.discount");

    pub(crate) fn shop(builder: Builder) -> Builder {
        builder
            .map(CARTS)
            .method(ADD, |cart, item, _| cart.items.push(item))
            .method(DISCOUNT, |cart, percent, _| cart.discount_percent = percent)
    }
}

async fn start(
    identity: &Path,
    build: fn(Builder) -> Builder,
    others: &[Swimring],
) -> Result<Swimring, Box<dyn Error>> {
    let mut builder = build(Builder::new(identity)).listen("127.0.0.1:0".parse()?);
    for other in others {
        builder = builder.seed(other.gossip_address().to_string());
    }
    let node = builder.start().await?;
    node.ready().await?;
    Ok(node)
}

#[tokio::main]
async fn deploy(directory: &Path) -> Result<second::Cart, Box<dyn Error>> {
    certs::make_authority(&Name::new("shop")?, &directory.join("ca"))?;
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        certs::issue(&directory.join("ca"), &Name::new(name)?, &[], 1, &directory.join(name))?;
        nodes.push(start(&directory.join(name), first::shop, &nodes).await?);
    }
    for item in ["tea", "a pot", "two cups"] {
        let old = nodes.remove(0);
        old.open(first::CARTS).call(first::ADD, "user:42", item).await?;
        old.leave(Duration::from_secs(10)).await;
        let new = start(&directory.join(old.name().as_str()), second::shop, &nodes).await?;
        let cart = new.open(second::CARTS).get("user:42").await?.unwrap_or_default();
        println!("{} runs the second build, and reads {cart:?}", new.name());
        nodes.push(new);
    }
    // Only now: the first build lacks the method, and drops the field when it changes a cart.
    let carts = nodes[0].open(second::CARTS);
    carts.call(second::DISCOUNT, "user:42", &10).await?;
    let cart = carts.get("user:42").await?.unwrap_or_default();
    // Until then, they write to their state directories.
    for node in nodes {
        node.close().await;
    }
    Ok(cart)
}

fn run() -> Result<second::Cart, Box<dyn Error>> {
    let directory = std::env::temp_dir().join(format!("swimring-cart-{}", std::process::id()));
    let cart = deploy(&directory);
    std::fs::remove_dir_all(directory)?;
    cart
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("after the deploy, the new field is used: {:?}", run()?);
    Ok(())
}

#[test]
fn the_cart_keeps_its_items_and_gains_its_discount() {
    let cart = run().unwrap();
    assert_eq!(cart.items, ["tea", "a pot", "two cups"]);
    assert_eq!(cart.discount_percent, 10);
}
