//! A description takes the shim microseconds. It lasts while its *witnesses* stay as they were: the structures of compiled code that it
//! was read from.
//!
//! The first witness lies in the object, and the earlier ones have the address of each further one. So a witness is read only while the
//! object still leads to it.

use super::arrays::sign;
use super::memory::{Push, mix};
use super::reader::Description;
use super::sys::{Object, Owned, with_memory};
use super::{Result, Stop};

/// A span has its length in the bits above those of its address.
const ADDRESS_BITS: u32 = 48;

#[derive(Clone, Copy)]
struct Span(u64);

pub(super) struct Witnesses {
    /// The object and its class are not held, and neither is the lender.
    of: [Object; 2],
    lender: Option<Object>,
    call: Owned,
    memory: Span,
    signatures: Vec<(Span, u64)>,
}

impl Span {
    fn new(answer: Object, at: usize) -> Result<Self> {
        let number = |at| {
            answer
                .tuple_item(at)?
                .integer()
                .map(|it| it as u64)
                .ok_or(Stop::Refused)
        };
        let (address, length) = (number(at)?, number(at + 1)?);
        let fits = address >> ADDRESS_BITS == 0 && length >> (u64::BITS - ADDRESS_BITS) == 0;
        (fits && (address != 0 || length == 0))
            .then_some(Self(address | length << ADDRESS_BITS))
            .ok_or(Stop::Refused)
    }

    fn address(self) -> usize {
        (self.0 & ((1 << ADDRESS_BITS) - 1)) as usize
    }

    fn length(self) -> usize {
        (self.0 >> ADDRESS_BITS) as usize
    }

    /// A witness without a length is an object, of which the number of attributes counts.
    fn sign(self) -> Result<u64> {
        match self.length() {
            0 => Ok(Object::at(self.address())?.attributes()?.dict_len() as u64),
            length => Ok(with_memory(self.address(), length, sign)),
        }
    }
}

impl Witnesses {
    /// Takes a tuple of the call, the lender's address or zero, and the address and the length of the memory and of each witness.
    pub(super) fn new(it: Object, answer: Object) -> Result<Self> {
        let (places, mut signatures) = ((4..answer.tuple_len()).step_by(2), Vec::new());
        signatures.try_reserve_exact(places.len())?;
        for at in places {
            let span = Span::new(answer, at)?;
            signatures.try_push((span, span.sign()?))?;
        }
        Ok(Self {
            of: [it, it.class()],
            lender: answer
                .tuple_item(1)?
                .integer()
                .and_then(|it| Object::at(it as usize).ok()),
            call: answer.tuple_item(0)?.hold(),
            memory: Span::new(answer, 2)?,
            signatures,
        })
    }

    pub(super) fn hold_for(&self, it: Object) -> Result<bool> {
        let is_its = self.of == [it, it.class()];
        self.signatures
            .iter()
            .try_fold(is_its, |holds, (span, old)| Ok(holds && span.sign()? == *old))
    }

    /// No Python has run since the witnesses were made or found to hold.
    pub(super) fn description(&self) -> Result<Description> {
        Ok(Description {
            memory: with_memory(self.memory.address(), self.memory.length(), Owned::bytes)?,
            call: self.call.get().hold(),
            lender: self.lender.map(Object::hold),
            has_referents: false,
            witnesses: None,
        })
    }

    /// As `description`, for a fingerprint: a signature and the lender.
    pub(super) fn sign(&self) -> (u64, Option<Object>) {
        let memory = with_memory(self.memory.address(), self.memory.length(), sign);
        (self.signatures.iter().map(|it| it.1).fold(memory, mix), self.lender)
    }
}
