//! The use cases of this crate for one node.

use crate::admin::GateAdmin;
use crate::evaluation::GateEvaluator;
use crate::promotion::Promotions;
use crate::quarantine::Quarantines;
use crate::signatures::SignatureChecks;
use portolan_registry_content::push::Pushes;
use portolan_registry_content::services::ContentServices;
use portolan_registry_upstreams::Upstreams;
use std::sync::Arc;

pub struct GateServices {
    pub signatures: Arc<SignatureChecks>,
    pub admin: GateAdmin,
    pub promotions: Promotions,
    pub quarantines: Quarantines,
}

impl GateServices {
    #[must_use]
    pub fn new(
        ContentServices { state, admission, uploads, .. }: ContentServices,
        signatures: Arc<SignatureChecks>,
        pushes: &Arc<Pushes>,
        upstreams: &Arc<Upstreams>,
    ) -> Self {
        let (pushes, upstreams) = (Arc::clone(pushes), Arc::clone(upstreams));
        Self {
            admin: GateAdmin::new(&state, GateEvaluator::new(&state, &signatures)),
            quarantines: Quarantines::new(&state),
            promotions: Promotions { state, admission, pushes, uploads, upstreams },
            signatures,
        }
    }
}
