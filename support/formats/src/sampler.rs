//! A deserializer that generates a value, and records the fields and variants of its type.
//!
//! Numbers and texts come from a counter, so neighbouring fields differ. The stored samples depend
//! on these values: do not change them.

use crate::{Sample, encode};
use serde::de::value::U32Deserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::{Deserializer, Serialize};
use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};

type Error = postcard::DeserializerError<postcard::UnexpectedEnd, !>;

/// The names of a struct's fields or of an enum's variants, as serde passes them.
type Names = &'static [&'static str];

/// The placeholder type of a field that does not exist yet at the sampled format level.
const ABSENT_FIELD: &str = "AbsentField";

/// Overrides for the generated samples.
#[derive(Default)]
pub struct Rules {
    /// Variants that are never chosen, as `Enum::Variant`.
    pub left_out: BTreeSet<String>,
    /// Fixed samples of lists, by the name of their Rust type.
    pub lists: BTreeMap<&'static str, ListSample>,
}

/// A list that replaces the generated one.
pub struct ListSample {
    /// The list's type, as the catalog shows it.
    pub shape: String,
    /// The list's postcard encoding.
    pub bytes: Vec<u8>,
}

/// The types that the sampler visited while it generated one sample.
#[derive(Default)]
pub struct Trace {
    /// The name and the description of each struct and variant.
    pub types: Vec<(String, String)>,
    /// The enums, in the order of the encoding.
    pub enums: Vec<FoundEnum>,
}

/// An enum in a sample.
pub struct FoundEnum {
    pub name: String,
    /// The numbers and names of the variants that are not left out.
    pub variants: Vec<(u32, &'static str)>,
    /// The number of the variant that the sample uses.
    pub chosen: u32,
}

/// Generates one sample, and builds its *shape*: a text that describes its type.
pub struct Sampler<'r> {
    rules: &'r Rules,
    /// The variant to use for each enum, in encoding order. Further enums use their first variant.
    choices: &'r [u32],
    /// The source of the generated numbers and texts.
    counter: u8,
    /// A stack of shapes. A compound value pops the shapes of its parts, and pushes its own.
    shapes: Vec<String>,
    trace: Trace,
}

impl<'r> Sampler<'r> {
    /// Generates a sample, and asserts that it survives a round trip through postcard.
    ///
    /// `choices` gives the variant number for each enum in `T`, in encoding order. The returned
    /// trace lists the types that the sample contains.
    pub fn run<T: Serialize + DeserializeOwned>(
        rules: &'r Rules,
        choices: &'r [u32],
    ) -> (Sample<T>, Trace) {
        let mut sampler =
            Sampler { rules, choices, counter: 0, shapes: Vec::new(), trace: Trace::default() };
        let name = type_name::<T>();
        let Ok(value) = T::deserialize(&mut sampler) else {
            panic!("{name} refuses its sample after {:?}", sampler.shapes)
        };

        let bytes = encode(&value);
        let round_trip = postcard::from_bytes::<T>(&bytes).map(|copy| encode(&copy));
        assert_eq!(round_trip, Ok(bytes), "{name} does not read what it writes");

        (Sample { value, shape: sampler.pop(), variant: "" }, sampler.trace)
    }

    /// Pushes a primitive type's name onto the stack, and returns a number to derive its value
    /// from.
    fn next(&mut self, shape: &str) -> u8 {
        self.shapes.push(shape.to_owned());
        self.counter = self.counter.wrapping_add(1);
        self.counter
    }

    /// Pops the type description (shape) of the value that was generated last.
    fn pop(&mut self) -> String {
        self.shapes.pop().expect("each value has a shape")
    }

    /// Joins the top `count` type descriptions on the stack with commas, between `prefix` and
    /// `suffix`.
    fn wrap(&mut self, prefix: &str, count: usize, suffix: &str) {
        let parts = self.shapes.split_off(self.shapes.len() - count);
        self.shapes.push(format!("{prefix}{}{suffix}", parts.join(", ")));
    }

    /// Joins the top `length` type descriptions into `(A, B)`, or `[A; length]` if all are equal.
    fn join_tuple(&mut self, length: usize) {
        let start = self.shapes.len() - length;
        let is_array = length > 1 && self.shapes[start..].windows(2).all(|pair| pair[0] == pair[1]);

        if is_array {
            // Keep only one of the equal descriptions.
            self.shapes.truncate(start + 1);
            self.wrap("[", 1, &format!("; {length}]"));
        } else {
            self.wrap("(", length, ")");
        }
    }

    /// Joins the type descriptions of a struct's fields, on top of the stack, into
    /// `{field: type, …}`.
    ///
    /// Omits fields that do not exist yet at the sampled format level.
    fn join_fields(&mut self, fields: Names) {
        let shapes = self.shapes.split_off(self.shapes.len() - fields.len());
        let present_fields = fields.iter().zip(shapes).filter(|(_, shape)| shape != ABSENT_FIELD);
        let parts: Vec<String> =
            present_fields.map(|(field, shape)| format!("{field}: {shape}")).collect();
        self.shapes.push(format!("{{{}}}", parts.join(", ")));
    }

    /// Records the type description on top of the stack as the definition of the type `name`.
    ///
    /// The name replaces the description on the stack, so enclosing types refer to it by name.
    /// `rust_name` is the full Rust type name, which supplies any generic parameters.
    fn define(&mut self, name: &str, rust_name: &str) {
        // Leave ranges inline. Serde does not reveal their type parameter, so different ranges
        // would get the same name.
        if ["Range", "RangeInclusive"].contains(&name) {
            return;
        }

        let name = with_parameters(name, rust_name);
        let shape = self.pop();
        self.trace.types.push((name.clone(), shape));
        self.shapes.push(name);
    }

    /// Chooses a variant of the enum `name`, records the choice, and returns the variant's number.
    fn choose(&mut self, name: &str, variants: Names) -> u32 {
        let mut variants: Vec<_> = (0_u32..).zip(variants.iter().copied()).collect();
        variants
            .retain(|(_, variant)| !self.rules.left_out.contains(&format!("{name}::{variant}")));

        // Use the requested choice for the sample's n-th enum, or else the first variant.
        let chosen = self.choices.get(self.trace.enums.len()).copied().unwrap_or(variants[0].0);
        self.trace.enums.push(FoundEnum { name: name.to_owned(), variants, chosen });
        chosen
    }

    /// Records a variant's number and fields in the trace, as `Enum::Variant` and `#number fields`.
    ///
    /// The description of the fields is on top of the stack. The enum's name replaces it there.
    fn define_variant(&mut self, name: String, variants: Names, chosen: u32) {
        let shape = self.pop();
        self.trace
            .types
            .push((format!("{name}::{}", variants[chosen as usize]), format!("#{chosen} {shape}")));
        self.shapes.push(name);
    }
}

/// Appends a generic type's parameters to `name`, without module paths: `Page<InodeId>`.
fn with_parameters(name: &str, rust_name: &str) -> String {
    let parameters = rust_name.find('<').map_or("", |start| &rust_name[start..]);
    let is_in_word = |letter: char| letter.is_alphanumeric() || letter == '_';

    // The word before each `::` is a module name, so drop it.
    let mut full_name = name.to_owned();
    for part in parameters.split("::") {
        full_name.push_str(part.trim_end_matches(is_in_word));
    }
    full_name
}

/// Implements the `deserialize_*` methods of primitive types, each from a counter value.
macro_rules! values {
    ($($method:ident $visit:ident $shape:literal $value:expr;)+) => {$(
        fn $method<V: Visitor<'r>>(self, visitor: V) -> Result<V::Value, Error> {
            let value: fn(u8) -> _ = $value;
            visitor.$visit(value(self.next($shape)))
        }
    )+};
}

impl<'r> Deserializer<'r> for &mut Sampler<'r> {
    type Error = Error;

    // The offsets make wide integers encode as several bytes. The numbers and texts are chosen to
    // be valid as chunk sizes, modes, names and secrets.
    values! {
        deserialize_bool visit_bool "bool" |count| count % 2 == 1;
        deserialize_u8 visit_u8 "u8" |count| count;
        deserialize_u16 visit_u16 "u16" |count| 0x100 + u16::from(count);
        deserialize_u32 visit_u32 "u32" |count| 0x200 + u32::from(count);
        deserialize_u64 visit_u64 "u64" |count| 0x300 + u64::from(count);
        deserialize_u128 visit_u128 "u128" |count| 0x400 + u128::from(count);
        deserialize_i8 visit_i8 "i8" u8::cast_signed;
        deserialize_i16 visit_i16 "i16" |count| -i16::from(count);
        deserialize_i32 visit_i32 "i32" |count| -i32::from(count);
        deserialize_i64 visit_i64 "i64" |count| -i64::from(count);
        deserialize_i128 visit_i128 "i128" |count| -i128::from(count);
        deserialize_f32 visit_f32 "f32" f32::from;
        deserialize_f64 visit_f64 "f64" f64::from;
        deserialize_char visit_char "char" char::from;
        deserialize_str visit_string "text" |count| format!("text-{count:03}");
        deserialize_string visit_string "text" |count| format!("text-{count:03}");
        deserialize_bytes visit_byte_buf "bytes" |count| format!("b{count}").into_bytes();
        deserialize_byte_buf visit_byte_buf "bytes" |count| format!("b{count}").into_bytes();
    }

    serde::forward_to_deserialize_any! { <V: Visitor<'r>> identifier ignored_any }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'r>>(self, _: V) -> Result<V::Value, Error> {
        panic!("the sampler has no value for {}", type_name::<V::Value>())
    }

    /// Generates `()`, and describes its type as an empty tuple.
    fn deserialize_unit<V: Visitor<'r>>(self, visitor: V) -> Result<V::Value, Error> {
        self.join_tuple(0);
        visitor.visit_unit()
    }

    /// Always generates `Some`, and describes its type as `Option<T>`.
    fn deserialize_option<V: Visitor<'r>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_some(&mut *self)?;
        self.wrap("Option<", 1, ">");
        Ok(value)
    }

    /// Generates a list of one item, unless the rules provide a fixed sample for this list type.
    fn deserialize_seq<V: Visitor<'r>>(self, visitor: V) -> Result<V::Value, Error> {
        if let Some(ListSample { shape, bytes }) = self.rules.lists.get(type_name::<V::Value>()) {
            self.shapes.push(shape.clone());
            return postcard::Deserializer::from_bytes(bytes).deserialize_seq(visitor);
        }

        let value = visitor.visit_seq(Items { sampler: self, remaining_count: 1 })?;
        // Turn the one item's type description `T` into `[T]`.
        self.wrap("[", 1, "]");
        Ok(value)
    }

    /// Generates a map of one entry, and describes its type as `Map<K, V>`.
    fn deserialize_map<V: Visitor<'r>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_map(Items { sampler: self, remaining_count: 1 })?;
        // The two descriptions on top of the stack are the key's and the value's.
        self.wrap("Map<", 2, ">");
        Ok(value)
    }

    /// Generates a value for each element, and combines the descriptions of their types.
    fn deserialize_tuple<V: Visitor<'r>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(Items { sampler: self, remaining_count: length })?;
        self.join_tuple(length);
        Ok(value)
    }

    fn deserialize_unit_struct<V: Visitor<'r>>(
        self,
        name: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        // This placeholder stands for a field that does not exist at this format level, so record
        // no type for it.
        if name == ABSENT_FIELD {
            self.shapes.push(name.to_owned());
            return visitor.visit_unit();
        }

        let value = self.deserialize_unit(visitor)?;
        self.define(name, type_name::<V::Value>());
        Ok(value)
    }

    /// Generates the inner value, and records its type as the definition of `name`.
    fn deserialize_newtype_struct<V: Visitor<'r>>(
        self,
        name: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let value = visitor.visit_newtype_struct(&mut *self)?;
        self.define(name, type_name::<V::Value>());
        Ok(value)
    }

    /// Generates the fields, and records their types as the definition of `name`.
    fn deserialize_tuple_struct<V: Visitor<'r>>(
        self,
        name: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let value = self.deserialize_tuple(length, visitor)?;
        self.define(name, type_name::<V::Value>());
        Ok(value)
    }

    /// Generates the fields, and records their names and types as the definition of `name`.
    fn deserialize_struct<V: Visitor<'r>>(
        self,
        name: &str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let value = self.struct_variant(fields, visitor)?;
        self.define(name, type_name::<V::Value>());
        Ok(value)
    }

    /// Chooses a variant, generates its value, and records the variant's number and field types.
    fn deserialize_enum<V: Visitor<'r>>(
        self,
        name: &str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        // An `Option` that has gained variants keeps its samples, which are always `Some`.
        if name == "Option" {
            self.trace.enums.push(FoundEnum {
                name: String::new(),
                variants: Vec::new(),
                chosen: 1,
            });
            let position = self.trace.enums.len() - 1;
            let value = visitor.visit_enum(&mut *self)?;
            self.trace.enums.remove(position);
            self.wrap("Option<", 1, ">");
            return Ok(value);
        }

        let name = with_parameters(name, type_name::<V::Value>());
        let chosen = self.choose(&name, variants);
        let value = visitor.visit_enum(&mut *self)?;
        self.define_variant(name, variants, chosen);
        Ok(value)
    }
}

impl<'r> EnumAccess<'r> for &mut Sampler<'r> {
    type Error = Error;
    type Variant = Self;

    /// Passes serde the number of the variant that `deserialize_enum` has just chosen.
    fn variant_seed<S: DeserializeSeed<'r>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let chosen = self.trace.enums.last().expect("a variant was chosen").chosen;
        Ok((seed.deserialize(U32Deserializer::<Error>::new(chosen))?, self))
    }
}

impl<'r> VariantAccess<'r> for &mut Sampler<'r> {
    type Error = Error;

    /// Describes a variant without fields as the empty tuple `()`.
    fn unit_variant(self) -> Result<(), Error> {
        self.join_tuple(0);
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'r>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'r>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    /// Generates a value for each field, and describes them as `{field: type, …}`.
    fn struct_variant<V: Visitor<'r>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(Items { sampler: self, remaining_count: fields.len() })?;
        self.join_fields(fields);
        Ok(value)
    }
}

/// The items of a list or map, or the fields of a struct.
struct Items<'s, 'r> {
    sampler: &'s mut Sampler<'r>,
    remaining_count: usize,
}

impl<'r> SeqAccess<'r> for Items<'_, 'r> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'r>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.remaining_count == 0 {
            return Ok(None);
        }

        self.remaining_count -= 1;
        Ok(Some(seed.deserialize(&mut *self.sampler)?))
    }
}

impl<'r> MapAccess<'r> for Items<'_, 'r> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'r>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'r>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.sampler)
    }
}
