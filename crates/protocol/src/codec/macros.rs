//! The macros that expand the generated layouts into types, encoders and decoders.

/// Declares that two messages are the request and the response of the API with this key.
macro_rules! api {
    ($key:literal, $request:ident, $response:ident) => {
        impl $crate::codec::Request for $request {
            const KEY: i16 = $key;
            type Response = $response;
        }

        impl $crate::codec::HeaderVersion for $request {
            fn header_version(version: i16) -> i16 {
                if version >= <Self as $crate::codec::Message>::FIRST_FLEXIBLE_VERSION { 2 } else { 1 }
            }
        }

        impl $crate::codec::HeaderVersion for $response {
            fn header_version(version: i16) -> i16 {
                // A client reads an ApiVersions response before it knows the versions of the broker (KIP-511).
                const API_VERSIONS: i16 = 18;
                (version >= <Self as $crate::codec::Message>::FIRST_FLEXIBLE_VERSION && $key != API_VERSIONS).into()
            }
        }
    };
}

/// Defines a message, and a module with its structs. The first struct is the message itself.
///
/// A field is `NAME, SETTER: TYPE`, followed by those of these clauses that apply:
///
/// | Clause | Meaning |
/// |---|---|
/// | `= VALUE` | The default value, if it is not the default of the type |
/// | `, versions [RANGE]` | The versions that have the field, if some versions of its struct lack it |
/// | `ignorable` | The encoder drops the value in the other versions, instead of requiring the default |
/// | `, nullable [RANGE]` | The versions in which an `Option` can be `None`, if it cannot in all of them |
/// | `, tag NUMBER` | The field is tagged (KIP-482), and is omitted if it has its default value |
///
/// Tagged fields must be listed in the order of their tags.
macro_rules! message {
    (
        $name:ident in $module:ident, versions $min:literal..=$max:literal
            $(, flexible from $flexible:literal)? $(, record type $record_type:literal)?;
        $($struct:ident $fields:tt)*
    ) => {
        pub use $module::$name;

        #[doc = concat!("[`", stringify!($name), "`] and its nested structs.")]
        pub mod $module {
            #[allow(unused_imports, reason = "some messages contain only numbers")]
            use $crate::codec::prelude::*;
            use $crate::codec::{self, DecodeLimits, Field, Format, ProtoError, VersionRange, Writer};

            $(codec::structure! { $struct $fields })*

            $(impl $name {
                /// The number that precedes this key in a record, and identifies the format of the record's value.
                pub const RECORD_TYPE: i16 = $record_type;
            })?

            impl codec::Message for $name {
                const NAME: &'static str = stringify!($name);
                const VERSIONS: VersionRange = VersionRange { min: $min, max: $max };
                const FIRST_FLEXIBLE_VERSION: i16 = [$($flexible,)? i16::MAX][0];
            }

            impl codec::Encodable for $name {
                fn encode(&self, to: &mut Writer, version: i16) -> Result<(), ProtoError> {
                    self.write(to, Format::of::<Self>(version)?).map_err(|e| *e)
                }

                #[inline]
                fn visit_errors(&self, visit: &mut dyn FnMut(i16)) {
                    self.visit_error_fields(visit);
                }
            }

            impl codec::Decodable for $name {
                fn decode(from: &mut Bytes, version: i16) -> Result<Self, ProtoError> {
                    codec::decode(from, version, DecodeLimits::NONE)
                }
            }
        }
    };
}

/// Defines one struct of a [`message`].
macro_rules! structure {
    ($name:ident { $(
        $field:ident, $setter:ident: $type:ty $(= $default:expr)?
            $(, versions [$versions:pat] $($ignorable:ident)?)? $(, nullable [$nullable:pat])? $(, tag $tag:literal)?;
    )* }) => {
        #[doc = concat!("Kafka's `", stringify!($name), "`.")]
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name { $(
            #[doc = concat!(
                "The field `", stringify!($field), "`.",
                $(" It exists in the versions `", stringify!($versions), "`.",)?
                $(" Its default is `", stringify!($default), "`.",)?
            )]
            pub $field: $type,
        )* }

        impl Default for $name {
            #[inline]
            fn default() -> Self {
                $name { $($field: codec::value_or_default!($type $(, $default)?),)* }
            }
        }

        impl $name { $(
            /// Sets the field of the same name.
            #[inline]
            #[must_use]
            pub fn $setter(mut self, value: $type) -> Self {
                self.$field = value;
                self
            }
        )* }

        impl Field for $name {
            #[inline]
            fn visit_error_fields(&self, _visit: &mut dyn FnMut(i16)) {
                $(codec::visit_error_field!($field, self.$field, _visit);)*
            }

            fn write(&self, to: &mut Writer, format: Format) -> codec::FieldResult {
                $(codec::if_given! { [$($tag)?] {} else {
                    if codec::is_in!(format $(, $versions)?) {
                        $(codec::check_null(self.$field.is_none(), codec::is_in!(format, $nullable))?;)?
                        self.$field.write(to, format)?;
                    } else if codec::if_given!([$($($ignorable)?)?] { false } else {
                        self.$field != codec::value_or_default!($type $(, $default)?)
                    }) {
                        return format.missing_field(stringify!($field));
                    }
                } })*
                if format.is_flexible {
                    let _count_position = to.start_tagged_fields();
                    $(codec::if_given! { [$($tag)?] {
                        if codec::is_in!(format $(, $versions)?)
                            && self.$field != codec::value_or_default!($type $(, $default)?)
                        {
                            to.put_tagged(_count_position, $($tag)?, &|to| self.$field.write(to, format))?;
                        }
                    } else {} })*
                }
                Ok(())
            }

            fn read(&mut self, from: &mut codec::Reader<'_>, format: Format) -> codec::FieldResult {
                $(codec::if_given! { [$($tag)?] {} else {
                    if codec::is_in!(format $(, $versions)?) {
                        self.$field.read(from, format)?;
                        $(codec::check_null(self.$field.is_none(), codec::is_in!(format, $nullable))?;)?
                    }
                } })*
                codec::if_given! { [$($($tag)?)*] {
                    from.tagged_fields(format, &mut |tag, from| {
                        $(codec::if_given! { [$($tag)?] {
                            if tag == $($tag)? {
                                if !codec::is_in!(format $(, $versions)?) {
                                    return format.missing_field(stringify!($field));
                                }
                                return self.$field.read(from, format);
                            }
                        } else {} })*
                        Ok(())
                    })
                } else {
                    from.skip_tagged_fields(format)
                } }
            }
        }
    };
}

/// Visits a field if its name marks it as an error code, and otherwise the error codes that are nested in it.
macro_rules! visit_error_field {
    (error_code, $value:expr, $visit:ident) => {
        if $value != 0 {
            $visit($value);
        }
    };
    (partition_error_code, $value:expr, $visit:ident) => {
        codec::visit_error_field!(error_code, $value, $visit)
    };
    ($other:ident, $value:expr, $visit:ident) => {
        $value.visit_error_fields($visit)
    };
}

/// Expands to the first block if the brackets contain anything, and otherwise to the second.
macro_rules! if_given {
    ([] $given:tt else $other:tt) => {
        $other
    };
    ([$($clause:tt)+] $given:tt else $other:tt) => {
        $given
    };
}

/// Returns whether the version of a format matches a pattern. Without a pattern, every version matches.
macro_rules! is_in {
    ($format:ident) => {
        true
    };
    ($format:ident, $versions:pat) => {
        matches!($format.version, $versions)
    };
}

macro_rules! value_or_default {
    ($type:ty) => {
        <$type>::default()
    };
    ($type:ty, $value:expr) => {
        $value
    };
}

pub(crate) use {api, if_given, is_in, message, structure, value_or_default, visit_error_field};
