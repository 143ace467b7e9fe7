//! What a state lacks of a decision about a signer, a gate or a quarantine.

use crate::gate::{self, GateChange, GateRow, QuarantineRow, SignerName, SignerTrust};
use crate::upstream::migration_under;
use crate::view::{View, ViewError};

/// The decision as a text, with the change that repeats it or the command that an operator has to run.
pub(super) type GateLack = Option<(String, Result<GateChange, String>)>;

/// A new signer grants something, so only the removal or the replacement of a known one counts.
pub(super) fn of_signer(
    view: &dyn View,
    name: &SignerName,
    trust: Option<&SignerTrust>,
) -> Result<GateLack, ViewError> {
    Ok(gate::signer(view, name)?.filter(|own| Some(&own.trust) != trust).map(|_| match trust {
        None => (format!("remove the signer {name}"), Ok(GateChange::RemoveSigner(name.clone()))),
        Some(_) => (format!("replace the signer {name}"), Err(format!("signer set {name}"))),
    }))
}

/// A gate is only repeated if it admits nothing that the state's own gate refuses.
pub(super) fn of_gate(view: &dyn View, row: &GateRow) -> Result<GateLack, ViewError> {
    let own = gate::gate(view, &row.prefix)?;
    if row.rehearses || own.as_ref().is_some_and(|own| own.is_as_strict_as(row)) {
        return Ok(None);
    }
    let prefix = row.prefix.as_argument();
    let is_safe = own.is_none_or(|own| row.is_as_strict_as(&own)) && migration_under(view, row)?.is_none();
    let change = if is_safe { Ok(GateChange::SetGate(row.clone())) } else { Err(format!("gate set {prefix}")) };
    Ok(Some((format!("set the gate {prefix}"), change)))
}

pub(super) fn of_quarantine(view: &dyn View, row: &QuarantineRow) -> Result<GateLack, ViewError> {
    let own = gate::quarantines_of(view, &row.image)?;
    let is_known = own.iter().any(|own| own.image == row.image && own.prefix == row.prefix);
    let text = format!("quarantine {} below {:?}", row.image, row.prefix.as_str());
    Ok((!is_known).then(|| (text, Ok(GateChange::Quarantine(row.clone())))))
}
