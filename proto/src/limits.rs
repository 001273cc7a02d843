//! Counts the entries of an encoded message's lists and maps, without building them.
//!
//! A limit on bytes does not bound memory: an empty entry takes two bytes on the wire, and up to a few kilobytes decoded.

use alloc::vec::Vec;
use core::fmt;

use prost::{
    Name,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};

/// How many entries a message may have, and how long its strings may be.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// In one list or map.
    pub per_field: usize,
    /// In all its lists and maps together.
    pub total: usize,
    /// The bytes of one string.
    pub text: usize,
}

impl Limits {
    /// For a request of the public API. A workflow task that schedules 2,000 activities has about 15,000 in all.
    pub const PUBLIC: Self = Self { per_field: 20_000, total: 100_000, text: usize::MAX };
    /// For any other message. It may wrap a public request, or a history of the 51,200 events that Temporal allows.
    pub const INTERNAL: Self = Self { per_field: 65_536, total: 500_000, text: usize::MAX };
    /// For an operator's command. Its names and reasons end up in the quorum's log, and in documents that every cluster stores.
    pub const COMMAND: Self = Self { text: 4_096, ..Self::INTERNAL };

    /// The limits for a request.
    #[must_use]
    pub fn of_request<M: Name>() -> Self {
        const WITH_COMMANDS: [&str; 7] = [
            "meridian.drill.v1",
            "meridian.evacuation.v1",
            "meridian.failover.v1",
            "meridian.lifecycle.v1",
            "meridian.membership.v1",
            "meridian.quorum.v1",
            "meridian.shares.v1",
        ];
        // What a peer tells may have been stored before there were limits.
        if WITH_COMMANDS.contains(&M::PACKAGE) && !M::NAME.starts_with("Tell") {
            Self::COMMAND
        } else if M::PACKAGE.starts_with("temporal.api.") {
            Self::PUBLIC
        } else {
            Self::INTERNAL
        }
    }

    /// Checks an encoded message.
    ///
    /// # Errors
    ///
    /// The first limit that it exceeds.
    pub fn check<M: Name>(self, encoded: &[u8]) -> Result<(), Violation> {
        // An entry takes at least a byte.
        if encoded.len() <= self.per_field.min(self.text) {
            Ok(())
        } else {
            self.count(&M::full_name(), encoded).map(drop)
        }
    }

    /// The number of entries in an encoded message of the named type.
    ///
    /// # Errors
    ///
    /// The first limit that it exceeds.
    pub fn count(self, name: &str, encoded: &[u8]) -> Result<usize, Violation> {
        // A stack of its own, because the sender chooses the depth.
        let (mut open, mut total) = (Vec::from_iter(find(name).map(|shape| Walk::new(shape, encoded))), 0);
        while let Some(walk) = open.last_mut() {
            if walk.rest.is_empty() {
                open.pop();
                continue;
            }
            // A decoder notices that a field overruns its message only after it has built the field.
            let (number, content) = next_field(&mut walk.rest).ok_or(Violation::Malformed(walk.shape.name))?;
            let Some(index) = walk.shape.fields.iter().position(|field| field.number == number) else { continue };
            let field = &walk.shape.fields[index];
            if matches!(field.content, Content::Text) && content.is_some_and(|text| self.text < text.len()) {
                return Err(Violation::Text { message: walk.shape.name, field: field.name, limit: self.text });
            }
            if field.is_repeated {
                let entries = content.map_or(1, |bytes| field.content.entries_in(bytes));
                walk.counts.resize(walk.shape.fields.len(), 0);
                walk.counts[index] += entries;
                total += entries;
                if self.per_field < walk.counts[index] {
                    return Err(Violation::Field {
                        message: walk.shape.name,
                        field: field.name,
                        limit: self.per_field,
                    });
                }
                if self.total < total {
                    return Err(Violation::Total(self.total));
                }
            }
            if let (Content::Message(inner), Some(bytes)) = (field.content, content) {
                if MAX_DEPTH <= open.len() {
                    return Err(Violation::Depth);
                }
                open.push(Walk::new(&SHAPES[inner], bytes));
            }
        }
        Ok(total)
    }
}

/// Calls `visit` with the encoding of every message of type `Part` inside an encoded message, at any depth.
pub fn for_each_part<Whole: Name, Part: Name>(encoded: &[u8], mut visit: impl FnMut(&[u8])) {
    let (Some(whole), Some(part)) = (find(&Whole::full_name()), find(&Part::full_name())) else { return };
    let mut open = Vec::from([(whole, encoded)]);
    while let Some((shape, rest)) = open.last_mut() {
        let Some((number, content)) = next_field(rest) else {
            open.pop();
            continue;
        };
        let field = shape.fields.iter().find(|field| field.number == number);
        if let (Some(Content::Message(index)), Some(bytes)) = (field.map(|field| field.content), content) {
            if core::ptr::eq(&SHAPES[index], part) { visit(bytes) } else { open.push((&SHAPES[index], bytes)) }
        }
    }
}

/// Why a message must not be decoded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Violation {
    /// [`Limits::per_field`].
    Field {
        /// The full name of the message that has the field.
        message: &'static str,
        /// The name of the list or map.
        field: &'static str,
        /// How many entries it may have.
        limit: usize,
    },
    /// [`Limits::text`].
    Text {
        /// The full name of the message that has the field.
        message: &'static str,
        /// The name of the string.
        field: &'static str,
        /// How many bytes it may have.
        limit: usize,
    },
    /// [`Limits::total`].
    Total(usize),
    /// [`MAX_DEPTH`].
    Depth,
    /// The message of this name cannot be read to its end.
    Malformed(&'static str),
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field { message, field, limit } => {
                write!(f, "{message}.{field} exceeds the limit of {limit} entries")
            }
            Self::Text { message, field, limit } => write!(f, "{message}.{field} exceeds the limit of {limit} bytes"),
            Self::Total(limit) => write!(f, "the lists and maps together exceed the limit of {limit} entries"),
            Self::Depth => write!(f, "the nesting exceeds the limit of {MAX_DEPTH} levels"),
            Self::Malformed(message) => write!(f, "{message} is not well-formed"),
        }
    }
}

/// A message that is being read.
struct Walk<'a> {
    shape: &'static Shape,
    rest: &'a [u8],
    /// The entries so far, for each field of the shape.
    counts: Vec<usize>,
}

impl<'a> Walk<'a> {
    /// An `Any` stands for the message in it, which a handler may decode.
    fn new(shape: &'static Shape, encoded: &'a [u8]) -> Self {
        let packed = (shape.name == "google.protobuf.Any").then(|| unpack(encoded)).flatten();
        let (shape, rest) = packed.unwrap_or((shape, encoded));
        Self { shape, rest, counts: Vec::new() }
    }
}

fn unpack(mut any: &[u8]) -> Option<(&'static Shape, &[u8])> {
    let (mut url, mut value) = (None, None);
    while let Some((number, content)) = next_field(&mut any) {
        match number {
            1 => url = content,
            2 => value = content,
            _ => {}
        }
    }
    Some((find(str::from_utf8(url?).ok()?.rsplit('/').next()?)?, value?))
}

/// Takes a field. Returns its number, and its content if it is length-delimited; `None` if no well-formed field is left.
pub(crate) fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(u32, Option<&'a [u8]>)> {
    if rest.is_empty() {
        return None;
    }
    let (number, wire_type) = decode_key(rest).ok()?;
    if wire_type != WireType::LengthDelimited {
        return skip_field(wire_type, number, rest, DecodeContext::default()).ok().map(|()| (number, None));
    }
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    Some((number, Some(rest.split_off(..length)?)))
}

fn find(name: &str) -> Option<&'static Shape> {
    SHAPES.binary_search_by_key(&name, |shape| shape.name).ok().map(|index| &SHAPES[index])
}

/// The fields of a message that are lists, maps, messages or strings.
struct Shape {
    name: &'static str,
    fields: &'static [Field],
}

struct Field {
    number: u32,
    name: &'static str,
    is_repeated: bool,
    content: Content,
}

#[derive(Clone, Copy)]
enum Content {
    /// With its index in [`SHAPES`].
    Message(usize),
    Text,
    Bytes,
    Varint,
    /// A number of this many bytes.
    Fixed(usize),
}

impl Content {
    /// Numbers may be packed.
    fn entries_in(self, bytes: &[u8]) -> usize {
        match self {
            Self::Message(_) | Self::Text | Self::Bytes => 1,
            Self::Varint => bytes.iter().filter(|byte| **byte < 0x80).count(),
            Self::Fixed(size) => bytes.len() / size,
        }
    }
}

static SHAPES: &[Shape] = include!(concat!(env!("OUT_DIR"), "/shapes.rs"));

/// The limit of Temporal's decoder. Only the causes of a failure nest, and [those are cut](crate::MAX_FAILURE_CHAIN).
pub const MAX_DEPTH: usize = 10_000;
