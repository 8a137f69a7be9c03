//! Conversions between the released messages of replicas and the working ones.

use super::{ElectionId, GpuReservation, Relocate, ReplicaReply, ReplicaRequest, SessionReply, SessionRequest};
use crate::internal::{ErrorCode, GpuRequest, GpuRequestId, KernelReply, KernelRequest, RelocationRequest};
use crate::{GpuKind, GpuWish};

/// Converts the variants that both enums have. `TryFrom` gives back a message that the old enum cannot say.
macro_rules! convert {
    (
        $old:ident <=> $new:ident: $($variant:ident $({ $($field:ident),* })? $(($value:ident))?),*
        $(; $renamed:ident { $was:ident <=> $is:ident })?
    ) => {
        impl From<$old> for $new {
            fn from(old: $old) -> Self {
                match old {
                    $($old::$variant $({ $($field),* })? $(($value))? => Self::$variant $({ $($field),* })? $(($value.into()))?,)*
                    $($old::$renamed { $was } => Self::$renamed { $is: $was.into() },)?
                }
            }
        }

        impl TryFrom<$new> for $old {
            type Error = $new;

            fn try_from(new: $new) -> Result<Self, $new> {
                Ok(match new {
                    $($new::$variant $({ $($field,)* .. })? $(($value))? => Self::$variant $({ $($field),* })? $(($value.into()))?,)*
                    $($new::$renamed { $is, .. } => Self::$renamed { $was: $is.into() },)?
                    other => return Err(other),
                })
            }
        }
    };
}

convert! {
    ReplicaRequest <=> KernelRequest:
    Submit { origin, channel, fields, message }, Subscribe { gateway, listeners, seen }, Cells { since },
    Unsubscribe { gateway }, Interrupt, Restart, Handover, Seat, BecomeExecutorFor { msg_id, lent }, ReserveGpus(request),
    Place, Scrub, Info, Reshape { voters, learners, known, within_us }, Superseded { epoch };
    CancelReservation { election <=> request }
}

convert! {
    SessionRequest <=> KernelRequest: History, Variables(query), Image { at }, Seed { image, from, is_asleep }
}

convert! {
    ReplicaReply <=> KernelReply:
    Accepted, Redirect { executor }, Busy, Subscribed { epoch, status }, Done, Scrubbed { version }, Info(info),
    Cells(cells), Place(place), Refused(error)
}

convert! {
    SessionReply <=> KernelReply:
    Redirect { executor }, Busy, Refused(error), History(history), Variables(variables), Image(image), Seeding, Seeded
}

impl From<ElectionId> for GpuRequestId {
    fn from(ElectionId { epoch, round }: ElectionId) -> Self {
        Self { epoch, round }
    }
}

impl From<GpuRequestId> for ElectionId {
    fn from(GpuRequestId { epoch, round }: GpuRequestId) -> Self {
        Self { epoch, round }
    }
}

/// The kind of the GPUs follows the old request in its message.
impl From<GpuReservation> for GpuRequest {
    fn from(old: GpuReservation) -> Self {
        Self {
            id: old.election.into(),
            msg_id: old.msg_id,
            wish: GpuWish::new(old.gpus, GpuKind::default()),
            within_us: old.within_us,
        }
    }
}

impl From<GpuRequest> for GpuReservation {
    fn from(new: GpuRequest) -> Self {
        Self {
            election: new.id.into(),
            msg_id: new.msg_id,
            gpus: new.wish.count,
            within_us: new.within_us,
        }
    }
}

impl From<(Relocate, Option<String>)> for RelocationRequest {
    fn from((old, model): (Relocate, Option<String>)) -> Self {
        Self {
            kernel: old.kernel,
            wish: GpuWish::new(old.gpus, GpuKind::new(old.vram, model)),
            waited_us: old.waited_us,
        }
    }
}

impl From<RelocationRequest> for (Relocate, Option<String>) {
    fn from(new: RelocationRequest) -> Self {
        let old = Relocate {
            kernel: new.kernel,
            gpus: new.wish.count,
            vram: new.wish.kind.memory,
            waited_us: new.waited_us,
        };
        (old, new.wish.kind.model)
    }
}

/// A released reply tells [`KernelReply::CellEnding`] from other refusals by these words alone.
const CELL_ENDING: &str = "the cell ends in ";

impl KernelReply {
    pub fn for_released_format(self) -> Self {
        match self {
            Self::CellEnding(notice) => Self::Refused(notice),
            other => other,
        }
    }

    pub fn of_released_format(old: impl Into<Self>) -> Self {
        match old.into() {
            Self::Refused(it) if it.code == ErrorCode::HostSilent && it.message.starts_with(CELL_ENDING) => {
                Self::CellEnding(it)
            }
            other => other,
        }
    }
}
