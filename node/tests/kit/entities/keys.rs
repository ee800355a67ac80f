//! Many keys at once, and the smaller operations of maps.

use swimring::KeyCursor;
use tokio::time::sleep;

use super::*;

#[test]
fn each_key_is_listed_once_while_keys_move() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, app).await;
        let numbers: Map<str, u64> = nodes[0].map("numbers");
        let values: Vec<(String, u64)> = (0..2_500).map(|number| (format!("{number:04}"), number)).collect();
        assert!(numbers.put_many(values.iter().map(|(key, value)| (&**key, value))).await.iter().all(Result::is_ok));
        nodes[0].map::<str, u64>("numbers2").put("other", &1).await.unwrap();
        let mut listed = Vec::new();
        let mut next = Some(KeyCursor::default());
        let mut pages = 0;
        while let Some(from) = next {
            nodes[1].cordon(pages % 2 == 0).await;
            let page = numbers.keys(from).await.unwrap();
            next = page.next;
            pages += 1;
            listed.extend(page.keys);
        }
        listed.sort();
        assert!(pages >= 3);
        assert_eq!(numbers.count().await, Ok(2_500));
        // In a task, as applications use it.
        let read = tokio::spawn(async move { numbers.get_many(listed.iter().map(|key| &**key)).await });
        assert_eq!(read.await.unwrap(), (0..2_500).map(|number| Ok(Some(number))).collect::<Vec<_>>());
    });
}

#[test]
fn touch_extends_an_expiry_and_remove_returns_the_value_once() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        let numbers: Map<str, u8> = nodes[0].map("numbers").expires_after(3 * SECOND);
        numbers.put_many([("touched", &1), ("idle", &2)]).await;
        sleep(2 * SECOND).await;
        assert_eq!(numbers.touch("touched").await, Ok(true));
        sleep(2 * SECOND).await;
        assert_eq!(numbers.touch("idle").await, Ok(false));
        assert_eq!(numbers.remove("touched").await, Ok(Some(1)));
        assert_eq!(numbers.remove("touched").await, Ok(None));
    });
}
