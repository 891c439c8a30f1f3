//! Compiles documents to nodes, and resolves the references between them.

use super::keywords::{Draft, Keywords};
use super::nodes::{self, ANYTHING, Kind, NOTHING, Node, NodeId, Nodes, TypeSet};
use super::pattern::Pattern;
use super::uri;
use crate::error::SchemaError;
use crate::json::{Json, excerpt};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// The size of an `$id`, with its base.
const URI_BYTES_MAX: usize = 1_024;
/// The number of different patterns in a schema and its dependencies.
const PATTERNS_MAX: usize = 1_000;

/// A document, or a subschema with an `$id`. Fragments are relative to it.
#[derive(Clone)]
pub struct Resource<'a> {
    pub draft: Draft,
    uri: Rc<str>,
    root: &'a Json,
    document: &'a Json,
}

/// Where a subschema is, for messages: a JSON pointer.
pub struct Place<'a> {
    step: String,
    parent: Option<Rc<Place<'a>>>,
    key: Option<&'a str>,
}

impl<'a> Place<'a> {
    fn root(name: String) -> Rc<Place<'a>> {
        Rc::new(Place {
            step: name,
            parent: None,
            key: None,
        })
    }

    /// The place of a keyword's value, or of its member `key`.
    pub fn child(self: &Rc<Self>, step: String, key: Option<&'a str>) -> Rc<Place<'a>> {
        let parent = Some(Rc::clone(self));
        Rc::new(Place { step, parent, key })
    }

    pub fn invalid(&self, reason: &str) -> SchemaError {
        let mut steps = Vec::new();
        for place in std::iter::successors(Some(self), |place| place.parent.as_deref()) {
            steps.extend(place.key.map(excerpt));
            steps.push(place.step.clone());
        }
        steps.reverse();
        SchemaError::Invalid(format!("{}: {reason}", steps.join("/")))
    }
}

/// A `$ref` that is resolved when all documents are known.
struct Reference<'a> {
    node: NodeId,
    target: &'a str,
    resource: Resource<'a>,
    place: Rc<Place<'a>>,
}

#[derive(Default)]
pub struct Compiler<'a> {
    nodes: Nodes,
    /// The nodes by the address of their JSON.
    compiled: HashMap<usize, NodeId>,
    resources: HashMap<Rc<str>, Resource<'a>>,
    /// The subschemas by the address of their resource, and their anchor.
    anchors: HashMap<(usize, &'a str), &'a Json>,
    references: Vec<Reference<'a>>,
    patterns: HashMap<&'a str, Arc<Pattern>>,
}

/// Returns the nodes and the root.
pub fn compile<'a>(
    document: &'a Json,
    dependencies: &'a [(&str, Json)],
) -> Result<(Nodes, NodeId), SchemaError> {
    let mut compiler = Compiler::default();
    compiler.add(Kind::Plain(Box::default()), TypeSet::ALL);
    compiler.add(Kind::Plain(Box::default()), TypeSet::NONE);
    let (root, _) = compiler.document(document, "")?;
    for (name, document) in dependencies {
        let (_, resource) = compiler.document(document, name)?;
        let name = uri::resolve("", uri::split_fragment(name).0);
        compiler.resources.insert(name.into(), resource);
    }
    // Resolving a reference can add further ones.
    let mut next = 0;
    while next < compiler.references.len() {
        compiler.resolve(next)?;
        next += 1;
    }
    compiler.summarize()?;
    Ok((compiler.nodes, root))
}

impl<'a> Compiler<'a> {
    fn document(
        &mut self,
        document: &'a Json,
        name: &str,
    ) -> Result<(NodeId, Resource<'a>), SchemaError> {
        let outer = Resource {
            draft: Draft::of(document).unwrap_or(Draft::Seven),
            uri: absolute("", uri::split_fragment(name).0)?,
            root: document,
            document,
        };
        let place = Place::root(format!("{}#", excerpt(name)));
        let resource = self.identify(document, &outer, &place)?;
        Ok((self.node(document, &resource, place)?, resource))
    }

    /// Compiles a subschema of `outer`.
    pub fn subschema(
        &mut self,
        json: &'a Json,
        outer: &Resource<'a>,
        place: Rc<Place<'a>>,
    ) -> Result<NodeId, SchemaError> {
        if let Some(&id) = self.compiled.get(&json.address()) {
            return Ok(id);
        }
        let resource = self.identify(json, outer, &place)?;
        self.node(json, &resource, place)
    }

    fn node(
        &mut self,
        json: &'a Json,
        resource: &Resource<'a>,
        place: Rc<Place<'a>>,
    ) -> Result<NodeId, SchemaError> {
        let id = match json {
            Json::Bool(true) => ANYTHING,
            Json::Bool(false) => NOTHING,
            Json::Object(object) => Keywords::new(self, object, resource, place).compile()?,
            _ => {
                let found = json.describe();
                return Err(place.invalid(&format!("expected a schema, found {found}")));
            }
        };
        self.compiled.insert(json.address(), id);
        Ok(id)
    }

    /// Registers the id and the anchors of a subschema, and returns its resource.
    fn identify(
        &mut self,
        json: &'a Json,
        outer: &Resource<'a>,
        place: &Place<'a>,
    ) -> Result<Resource<'a>, SchemaError> {
        let text = |keyword: &str| match json.get(keyword) {
            None => Ok(None),
            Some(Json::String(text)) => Ok(Some(&**text)),
            Some(_) => Err(place.invalid(&format!("\"{keyword}\" must be a string"))),
        };
        let is_draft_four = outer.draft == Draft::Four;
        let id = text(if is_draft_four { "id" } else { "$id" })?;
        // Before 2019 an id beside a reference has no effect, but generators write one at the root.
        let is_root = json.address() == outer.document.address();
        let id =
            id.filter(|_| is_root || outer.draft >= Draft::Of2019 || json.get("$ref").is_none());
        let (name, fragment) = uri::split_fragment(id.unwrap_or(""));
        let mut resource = outer.clone();
        if !name.is_empty() {
            resource.uri = absolute(&outer.uri, name)?;
            resource.root = json;
            resource.draft = Draft::of(json).unwrap_or(outer.draft);
            let entry = self.resources.entry(Rc::clone(&resource.uri));
            entry.or_insert_with(|| resource.clone());
        }
        let anchors = [Some(fragment), text("$anchor")?, text("$dynamicAnchor")?];
        for anchor in anchors.into_iter().flatten().filter(|a| !a.is_empty()) {
            self.anchors.insert((resource.root.address(), anchor), json);
        }
        Ok(resource)
    }

    pub fn add(&mut self, kind: Kind, types: TypeSet) -> NodeId {
        self.nodes.push(Node {
            kind,
            types,
            has_default: false,
        });
        self.nodes.len() - 1
    }

    /// Adds a node that is like `id`, but has a default.
    pub fn with_default(&mut self, id: NodeId) -> NodeId {
        let id = self.add(Kind::Reference(id), TypeSet::ALL);
        self.nodes[id].has_default = true;
        id
    }

    pub fn reference(
        &mut self,
        target: &'a str,
        resource: &Resource<'a>,
        place: &Rc<Place<'a>>,
    ) -> NodeId {
        let node = self.add(Kind::Reference(ANYTHING), TypeSet::ALL);
        self.references.push(Reference {
            node,
            target,
            resource: resource.clone(),
            place: Rc::clone(place),
        });
        node
    }

    pub fn pattern(&mut self, source: &'a str) -> Result<Arc<Pattern>, SchemaError> {
        let entry = self.patterns.entry(source);
        let pattern = Arc::clone(entry.or_insert_with(|| Arc::new(Pattern::new(source))));
        if self.patterns.len() > PATTERNS_MAX {
            return Err(SchemaError::TooLarge(format!(
                "the schema exceeds the limit of {PATTERNS_MAX} different patterns"
            )));
        }
        Ok(pattern)
    }

    fn resolve(&mut self, index: usize) -> Result<(), SchemaError> {
        let reference = &self.references[index];
        let (node, target) = (reference.node, excerpt(reference.target));
        let Some((json, resource)) = self.find(reference) else {
            return Err(reference.place.invalid(&format!(
                "the $ref \"{target}\" is neither in the schema nor in its references; \
                 URLs are never fetched"
            )));
        };
        let target = self.subschema(json, &resource, Place::root(target))?;
        self.nodes[node].kind = Kind::Reference(target);
        Ok(())
    }

    fn find(&self, reference: &Reference<'a>) -> Option<(&'a Json, Resource<'a>)> {
        let (name, fragment) = uri::split_fragment(reference.target);
        let own = &reference.resource;
        // The name of a dependency is often the `$ref` as it is written.
        let named = |base: &str| self.resources.get(&*uri::resolve(base, name));
        let resource = match name {
            "" => own,
            _ => named(&own.uri).or_else(|| named(""))?,
        };
        let json = if fragment.is_empty() || fragment.starts_with('/') {
            // Generators often give subschemas an id, and still point into the whole document.
            uri::follow(resource.root, fragment)
                .or_else(|| uri::follow(own.document, fragment).filter(|_| name.is_empty()))?
        } else {
            *self.anchors.get(&(resource.root.address(), fragment))?
        };
        Some((json, resource.clone()))
    }

    /// Visits each node after its operands, and rejects a node that is among its own.
    fn summarize(&mut self) -> Result<(), SchemaError> {
        let mut users = vec![Vec::new(); self.nodes.len()];
        let mut pending = Vec::new();
        for (id, node) in self.nodes.iter().enumerate() {
            let operands = node.kind.operands();
            operands.iter().for_each(|&operand| users[operand].push(id));
            pending.push(operands.len());
        }
        let mut ready: Vec<NodeId> = (0..pending.len()).filter(|&id| pending[id] == 0).collect();
        while let Some(id) = ready.pop() {
            inherit(&mut self.nodes, id);
            for &user in &users[id] {
                pending[user] -= 1;
                ready.extend((pending[user] == 0).then_some(user));
            }
        }
        match self.references.iter().find(|r| pending[r.node] > 0) {
            None => Ok(()),
            Some(reference) => Err(reference.place.invalid(&format!(
                "the $ref \"{}\" leads to a cycle that passes through no property or item",
                excerpt(reference.target)
            ))),
        }
    }
}

/// Gives a node what follows from its operands.
fn inherit(nodes: &mut Nodes, id: NodeId) {
    let types = |&operand: &NodeId| nodes[operand].types;
    nodes[id].types = match &nodes[id].kind {
        Kind::All(parts) => parts.iter().map(types).fold(TypeSet::ALL, |a, b| a & b),
        Kind::Any { branches, .. } => branches.iter().map(types).fold(TypeSet::NONE, |a, b| a | b),
        Kind::Reference(target) => types(target),
        Kind::Plain(_) | Kind::Not(_) | Kind::If(_) => nodes[id].types,
    };
    if let Kind::Reference(target) = nodes[id].kind {
        nodes[id].has_default |= nodes[target].has_default;
        nodes[id].kind = Kind::Reference(nodes::resolve(nodes, target));
    }
}

fn absolute(base: &str, name: &str) -> Result<Rc<str>, SchemaError> {
    let uri = uri::resolve(base, name);
    if uri.len() > URI_BYTES_MAX {
        return Err(SchemaError::TooLarge(format!(
            "the URI {} exceeds the limit of {URI_BYTES_MAX} bytes",
            excerpt(&uri)
        )));
    }
    Ok(uri.into())
}
