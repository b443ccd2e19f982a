//! Resets systems, and keeps their previous changes together with their image.

use knot_engine::{Aside, Fit, InstanceSpec, Progress, StartError, VolumeSpec};
use uuid::Uuid;

use super::{
    base::{Comparison, Form},
    containers::halt,
    hold,
};
use crate::docker::{Docker, engine::Client, image, volume};

impl Docker {
    /// Copies a system or previous changes into a volume.
    pub(super) async fn write_aside(
        &self,
        client: &Client,
        system: Uuid,
        into: &VolumeSpec,
    ) -> Result<Aside, StartError> {
        let (failed, _guard) =
            (self.failed("set the system's changes aside"), self.systems.lock(system).await);
        let (form, origin) = self.form_of(client, system).await.map_err(failed)?;
        let Some(source) = form.source(system) else { return Ok(Aside::NoSystem) };
        if let Form::Container(kept) = &form {
            halt(client, kept).await.map_err(failed)?;
        }
        let is_new =
            client.volume(&volume::name(self.owner, into.id)).await.map_err(failed)?.is_none();
        volume::ensure(client, self.owner, into).await?;
        if let Err(failure) = self.pack(client, source, into.id).await {
            if is_new {
                // No document names it yet.
                volume::remove(client, self.owner, into.id).await.ok();
            }
            return Err(failed(failure).into());
        }
        // In doubt, the volume stays.
        if Box::pin(self.is_untouched(client, into.id)).await.unwrap_or(false)
            && (!is_new || volume::remove(client, self.owner, into.id).await.is_ok())
        {
            return Ok(Aside::Untouched);
        }
        if let Some(image) = hold::find(client, system, &origin).await.map_err(failed)? {
            hold::hold(client, &image.id, into.id).await.map_err(failed)?;
        }
        Ok(Aside::Written)
    }

    /// Replaces a system by a new one.
    pub(super) async fn renew(
        &self,
        client: &Client,
        system: &VolumeSpec,
    ) -> Result<(), StartError> {
        let (failed, _guard) =
            (self.failed("reset the system"), self.systems.lock(system.id).await);
        if !matches!(self.form_of(client, system.id).await.map_err(failed)?.0, Form::New) {
            volume::remove(client, self.owner, system.id).await?;
        }
        // First, so that the system never counts as lost.
        volume::ensure(client, self.owner, system).await?;
        Ok(self.remove_system(client, system.id).await.map_err(failed)?)
    }

    pub(super) async fn compare_previous(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        previous: Uuid,
        progress: &Progress,
    ) -> Result<Fit, StartError> {
        let Some(mut system) = spec.system.clone() else { return Ok(Fit::OtherImage) };
        system.volume.id = previous;
        let image = image::ensure(client, spec, progress).await?;
        let Comparison { form, fit, origin, .. } =
            self.compare(client, spec, &system, &image, progress).await?;
        // Release 0.2 did not mark the changes of a whole system. Taken for all its files, they would empty it.
        let is_ambiguous = origin.is_whole && !origin.is_partial;
        Ok(if is_ambiguous || matches!(form, Form::New) { Fit::OtherImage } else { fit })
    }
}
