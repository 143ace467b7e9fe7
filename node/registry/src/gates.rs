//! Signatures, gates, promotion and quarantine.

pub use portolan_meta::cache_gate::CacheMode;
pub use portolan_meta::gate::SignerName;
pub use portolan_registry_content::gating::GateOverride;
pub use portolan_registry_gates::report::{
    AffectedImage, BoundSigner, FailingTag, GateCheckReport, GateReport, GateSettings, GatesReport, OverrideReport,
    OverrideRequest, PromotedImage, PromotionReport, PromotionRequest, QuarantineChange, QuarantineReport,
    QuarantineRequest, QuarantinesReport, RequirementReport, RequirementSettings, SignatureReport, SignatureState,
    SignaturesReport, SignerReport, SignerSettings, SignersReport, WantedPromotion, WithheldImage, WithheldReport,
};
pub use portolan_registry_gates::{
    GateEdit, GateServices, LongName, PromotedPair, Promotion, SurveyRequest, certificates_pem,
};
