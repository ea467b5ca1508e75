//! Turns a type's JSON schema into Markdown tables of its fields.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// The description of all fields of a type, including those of nested objects.
#[derive(Default)]
pub struct Tables {
    /// The main table, followed by one table for each form (an enum variant that is an object).
    pub markdown: String,
    /// The paths of the fields, forms and values that have no doc comment.
    pub undescribed: Vec<String>,
}

impl Tables {
    pub fn of<T: JsonSchema>() -> Tables {
        let root = SchemaSettings::default()
            .for_serialize()
            .into_generator()
            .into_root_schema_for::<T>()
            .to_value();
        let mut tables = Tables::default();
        tables.add_table(Schema { root: &root, value: &root }, "");
        tables
    }

    /// Adds an object's table, and then a table for each enum variant ("form") in the object.
    fn add_table(&mut self, object: Schema<'_>, path: &str) {
        let mut rows = String::new();
        let mut forms = Vec::new();
        self.add_rows(object, path, &mut rows, &mut forms);
        if !rows.is_empty() {
            self.markdown += &format!("\n| field | type | meaning |\n|---|---|---|\n{rows}");
        }

        for (path, form) in forms {
            // A variant's tag is its field with a constant value.
            let tag = form
                .fields()
                .find_map(|(name, field)| Some((child(&path, name), field.constant()?)));
            let title = match tag {
                Some((tag, value)) => format!("If `{tag}` is `{value}`:"),
                None if path.is_empty() => "One form of the object:".to_owned(),
                None => format!("One form of `{path}`:"),
            };

            let meaning = self.description(form, &title);
            self.markdown += &format!("\n**{title}** {meaning}\n");
            self.add_table(form, &path);
        }
    }

    /// Appends a row for each field of `object`, including nested fields.
    ///
    /// Collects enum variants that need their own table in `forms`, each with its path.
    fn add_rows<'a>(
        &mut self,
        object: Schema<'a>,
        path: &str,
        rows: &mut String,
        forms: &mut Vec<(String, Schema<'a>)>,
    ) {
        // Skip constant fields. They are enum tags, which the table's title already shows.
        for (name, field) in object.fields().filter(|(_, field)| field.constant().is_none()) {
            let mut path = child(path, name);
            let mut meaning = self.description(field, &path);
            for variant in field.variants() {
                if let Some(value) = variant.constant() {
                    meaning += &format!(
                        "<br>`{value}`: {}",
                        self.description(variant, &format!("{path}: {value}"))
                    );
                }
            }
            *rows += &format!(
                "| `{path}` | {} | {} |\n",
                field.type_name(),
                meaning.replace('|', r"\|")
            );

            // Descend through arrays to the element type, and add its fields.
            let mut element = field;
            while let Some(item) = element.item() {
                element = item;
                path += "[]";
            }
            self.add_rows(element, &path, rows, forms);
        }

        forms.extend(
            object
                .variants()
                .filter(|form| form.constant().is_none())
                .map(|form| (path.to_owned(), form)),
        );
    }

    /// Returns the schema's doc comment on one line. If it has none, adds `place` to `undescribed`.
    fn description(&mut self, schema: Schema<'_>, place: &str) -> String {
        let words: Vec<&str> =
            schema.value["description"].as_str().unwrap_or_default().split_whitespace().collect();
        if words.is_empty() {
            self.undescribed.push(place.to_owned());
        }
        words.join(" ")
    }
}

/// Returns the path of the field `name` in the object at `path`.
fn child(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

/// A part of a schema. Its references point into `root`.
#[derive(Clone, Copy)]
struct Schema<'a> {
    root: &'a Value,
    value: &'a Value,
}

impl<'a> Schema<'a> {
    /// Wraps a nested schema, keeping the root against which its references are resolved.
    fn part(self, value: &'a Value) -> Schema<'a> {
        Schema { value, ..self }
    }

    /// Returns the schema of `T` if this one has the form "`T` or null".
    fn optional(self) -> Option<Schema<'a>> {
        match self.value["anyOf"].as_array()?.as_slice() {
            [some, none] if none["type"] == "null" => Some(self.part(some)),
            _ => None,
        }
    }

    /// Returns the type's definition, following references and unwrapping options.
    fn definition(self) -> &'a Value {
        match self.value["$ref"].as_str() {
            Some(reference) => {
                self.root.pointer(reference.trim_start_matches('#')).expect("a definition")
            }
            None => self.optional().map_or(self.value, Schema::definition),
        }
    }

    fn fields(self) -> impl Iterator<Item = (&'a str, Schema<'a>)> {
        let fields = self.definition()["properties"].as_object().into_iter().flatten();
        fields.map(move |(name, field)| (name.as_str(), self.part(field)))
    }

    /// Returns the variants of an enum, which are constants or objects.
    fn variants(self) -> impl Iterator<Item = Schema<'a>> {
        let lists = ["oneOf", "anyOf"].map(|key| self.definition()[key].as_array());
        lists.into_iter().flatten().flatten().map(move |variant| self.part(variant))
    }

    /// Returns the element schema if this is an array.
    fn item(self) -> Option<Schema<'a>> {
        self.definition().get("items").map(|item| self.part(item))
    }

    fn constant(self) -> Option<&'a str> {
        self.value["const"].as_str()
    }

    /// Returns the type in words, such as `array of strings or null`.
    fn type_name(self) -> String {
        // The type is either a name or, if it is nullable, the array `[name, "null"]`.
        let declared_type = &self.definition()["type"];
        let name = match (self.item(), declared_type.as_str().or(declared_type[0].as_str())) {
            (Some(item), _) => format!("array of {}s", item.type_name()),
            (None, Some(name)) => name.to_owned(),
            // An enum declares no type of its own, so use that of its first variant.
            (None, None) => self.variants().next().expect("a type or variants").type_name(),
        };

        let is_nullable = self.optional().is_some() || declared_type[1] == "null";
        if is_nullable { name + " or null" } else { name }
    }
}

#[test]
fn nested_fields_have_paths_and_missing_descriptions_are_found() {
    #[derive(JsonSchema)]
    #[allow(dead_code, reason = "only the schema is used")]
    struct Outer {
        /// Two
        /// lines.
        list: Option<Vec<Inner>>,
    }

    /// The comment of a type does not describe a field.
    #[derive(JsonSchema)]
    #[allow(dead_code, reason = "only the schema is used")]
    struct Inner {
        bare: u8,
    }

    let Tables { markdown, undescribed } = Tables::of::<Outer>();
    let rows =
        "| `list` | array of objects or null | Two lines. |\n| `list[].bare` | integer |  |\n";
    assert!(markdown.ends_with(rows), "{markdown}");
    assert_eq!(undescribed, ["list[].bare"]);
}
