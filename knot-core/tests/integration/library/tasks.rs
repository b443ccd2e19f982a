//! Edits in spawned tasks, whose closures return types with a lifetime.

use knot_core::replica::Writes;

use super::fixture::{Flag, flag_replicas};

type AnyError = Box<dyn std::error::Error + Send + Sync>;

fn raise(flag: &mut Flag) -> Result<u8, AnyError> {
    flag.percent += "10".parse::<u8>()?;
    Ok(flag.percent)
}

#[tokio::test]
async fn a_spawned_task_can_edit_with_a_boxed_error() {
    let [replica] = flag_replicas();
    let flags = replica.all::<Flag>();
    let task = tokio::spawn(async move {
        flags.insert(raise).await?;
        flags.upsert("dark", raise).await?;
        flags.upsert_large("dark", raise).await?;
        let seen = flags.get("dark").ok_or("no flag")?;
        flags.edit_if_unchanged(&seen, raise).await?;
        assert!(flags.resolve_seen(&seen, "percent", raise).await.is_err());
        assert_eq!(flags.edit("dark", |_| "borrowed").await?.value, "borrowed");
        let refused = flags.edit("dark", |_| Err::<(), AnyError>("too much".into())).await;
        assert_eq!(refused.unwrap_err().to_string(), "too much");

        // These keep the result of an edit inside their own futures.
        Writes::of(flags.edit("dark", raise)).await.0?;
        let (dark, light) = tokio::join!(flags.edit("dark", raise), flags.upsert("light", raise));
        Ok::<_, AnyError>((dark?.value, light?.value))
    });
    assert_eq!(task.await.unwrap().unwrap(), (50, 10));
}
