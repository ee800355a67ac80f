//! Types that change between builds, and values of 0.1.1.

use swimring::Encoding;
use tokio::time::sleep;

use super::*;

#[derive(PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Before {
    user: u64,
    credit: u64,
    coupon: bool,
}

#[derive(PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct After {
    note: String,
    credit: u64,
    user: u64,
}

const PAY: Method<Before, u64, ()> = Method::new("pay");

#[test]
fn two_builds_whose_type_gained_lost_and_reordered_fields_share_their_values() {
    crate::seeds([0]).run(async |sim| {
        sim.start(1, |builder| builder.method(PAY, |cart, by, _| cart.credit += by)).await;
        sim.start(1, |builder| builder.method(Method::new("pay"), |cart: &mut After, by: u64, _| cart.credit += by))
            .await;
        let old = sim.node(0).map::<str, Before>("carts");
        let new = sim.node(1).map::<str, After>("carts");
        for key in [key_of(&sim, 0), key_of(&sim, 1)] {
            old.put(&key, &Before { user: 7, credit: 100, coupon: true }).await.unwrap();
            old.call(PAY, &key, &1).await.unwrap();
            assert_eq!(new.get(&key).await, Ok(Some(After { user: 7, credit: 101, note: String::new() })));
            new.put(&key, &After { user: 7, credit: 5, note: "gift".into() }).await.unwrap();
            old.call(PAY, &key, &0).await.unwrap();
            assert_eq!(old.get(&key).await, Ok(Some(Before { user: 7, credit: 5, coupon: false })));
            assert_eq!(
                new.get(&key).await.unwrap().unwrap().note,
                "gift",
                "a method that changes nothing drops no field"
            );
        }
    });
}

#[test]
fn values_without_field_names_get_them_by_a_write_or_a_rewrite() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, |builder| builder.method(PAY, |cart, by, _| cart.credit += by)).await;
        let named = nodes[0].map::<str, Before>("carts");
        let new = nodes[0].map::<str, After>("carts");
        let positional = named.clone().encoding(Encoding::Positional).expires_after(5 * SECOND);
        for key in ["paid", "deleted", "idle"] {
            positional.put(key, &Before { user: 7, credit: 100, coupon: true }).await.unwrap();
        }
        named.call(PAY, "paid", &1).await.and(named.call(PAY, "deleted", &1).await).unwrap();
        assert_eq!(named.delete("deleted").await, Ok(true));
        assert_eq!(named.get("deleted").await, Ok(None));
        assert!(new.get("idle").await.is_err());
        assert_eq!(named.rewrite().await, Ok(1));
        assert_eq!(named.rewrite().await, Ok(0));
        for (key, credit) in [("paid", 101), ("idle", 100)] {
            assert_eq!(new.get(key).await, Ok(Some(After { user: 7, credit, note: String::new() })));
        }
        assert_eq!(positional.rewrite().await, Ok(2), "the way back");
        sleep(5 * SECOND).await;
        assert_eq!(named.get("idle").await, Ok(None));
        assert_eq!(named.count().await, Ok(1), "each keeps its expiry");
    });
}
