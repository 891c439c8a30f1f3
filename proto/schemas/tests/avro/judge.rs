//! Compares us with Apache Avro's Java library. `tests/schemas/avro-judge` runs this test.

use crate::random::{RandomSchema, derive};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use tidelog_schemas::{Dependency, Format, Schema};

/// `AvroJudge.java`, which answers each line of JSON with one.
struct Judge {
    process: Child,
    answers: BufReader<ChildStdout>,
    /// How often each comparison was made.
    counts: BTreeMap<&'static str, usize>,
}

impl Judge {
    fn start() -> Judge {
        let classpath = std::env::var("AVRO_JUDGE_CLASSPATH").expect("set by avro-judge");
        let mut command = Command::new("java");
        command.args([
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-cp",
            &classpath,
            "AvroJudge",
        ]);
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = process.expect("Java starts");
        Judge {
            answers: BufReader::new(process.stdout.take().expect("piped")),
            process,
            counts: BTreeMap::new(),
        }
    }

    fn ask(&mut self, question: Value) -> Value {
        let input = self.process.stdin.as_mut().expect("piped");
        input
            .write_all(format!("{question}\n").as_bytes())
            .expect("the judge runs");
        let mut line = String::new();
        self.answers
            .read_line(&mut line)
            .expect("the judge answers");
        serde_json::from_str(&line).expect("the answer is JSON")
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn printing(&mut self, text: &str, dependency: Option<&str>) {
        let java = self.ask(json!({"ask": "print", "schema": text, "dependency": dependency}));
        let dependencies = Vec::from_iter(dependency.map(|text| Dependency { name: "d", text }));
        let schema = Schema::parse(Format::Avro, text, &dependencies).expect(text);
        assert_eq!(json!(schema.text()), java["text"], "{text}: {java}");
        assert_eq!(
            json!(schema.formatted("resolved")),
            java["resolved"],
            "{text}"
        );
        self.count("printed schemas");
    }

    /// Replaces one word of a schema. Both must accept the result, or both reject it.
    fn validity(&mut self, text: &str, seed: u64) {
        const WORDS: [&str; 10] = [
            "int", "null", "map", "name", "T1", "a-b", "1", "", "A", "f2",
        ];
        let mut pieces: Vec<&str> = text.split('"').collect();
        let index = (seed as usize % (pieces.len() - 1)) | 1;
        pieces[index] = WORDS[derive(seed, ()) as usize % WORDS.len()];
        let text = pieces.join("\"");
        let java = self.ask(json!({"ask": "print", "schema": text, "checkDefaults": true}));
        if java["error"]
            .to_string()
            .contains("Schema fields not set yet")
        {
            return self.count("changed schemas whose recursive defaults Java cannot check");
        }
        let ours = Schema::parse(Format::Avro, &text, &[]).map(|schema| schema.text());
        if ours.is_ok() && java["error"].to_string().contains("MUST be a primitive") {
            return self.count("references as {\"type\": NAME}, which only older versions accept");
        }
        if java["error"].to_string().contains("Undefined schema")
            && ours.as_deref().is_ok_and(has_null_namespace)
        {
            return self.count("recursion into the null namespace, which Java cannot resolve");
        }
        assert_eq!(
            ours.as_deref().ok(),
            java["text"].as_str(),
            "{text}: {ours:?}, {java}"
        );
        self.count(if ours.is_ok() {
            "changed schemas accepted"
        } else {
            "changed schemas rejected"
        });
    }

    fn compatibility(&mut self, reader: &str, writer: &str) {
        let java = self.ask(json!({"ask": "reads", "schema": reader, "writer": writer}));
        let found = parse(reader)
            .check_reads(&parse(writer))
            .expect("within the limits");
        assert_eq!(
            json!(found.is_empty()),
            java["reads"],
            "{reader}\n{writer}\n{found:?} {java}"
        );
        self.count(if found.is_empty() {
            "compatible pairs"
        } else {
            "incompatible pairs"
        });
    }

    fn our_record(&mut self, text: &str, value: &Value) {
        let json = value.to_string();
        let bytes = BASE64_STANDARD.encode(encode(&parse(text), &json).expect(text));
        let java = self.ask(json!({"ask": "read", "schema": text, "json": json, "bytes": bytes}));
        if java["grammarFailed"] == true {
            return self.count("records on which Java's grammar fails");
        }
        assert_eq!(java["equal"], true, "{text}\n{json}\n{java}");
        self.count("records read by Java");
    }

    fn java_record(&mut self, text: &str, seed: u64) {
        let java = self.ask(json!({"ask": "write", "schema": text, "seed": seed as u32}));
        if java["grammarFailed"] == true {
            return self.count("records on which Java's grammar fails");
        }
        let context = format!("{text}\n{java}");
        let string = |key: &str| java[key].as_str().expect(&context);
        let bytes = |key| BASE64_STANDARD.decode(string(key)).expect("Base64");
        let schema = parse(text);
        let decoded = schema.decode(&bytes("bytes")).expect(&context);
        assert_eq!(
            schema.decode(&bytes("blocks")).as_ref(),
            Ok(&decoded),
            "{context}"
        );
        for json in [&decoded, string("json")] {
            assert_eq!(
                encode(&schema, json),
                Ok(bytes("bytes")),
                "{json}\n{context}"
            );
        }
        // Java keeps the entries of a default in a hash map, so their order is not comparable.
        let unordered = |bytes: &[u8]| {
            serde_json::from_str::<Value>(&schema.decode(bytes).expect(&context)).ok()
        };
        let filled = encode(&schema, string("sparse")).expect(&context);
        assert_eq!(unordered(&filled), unordered(&bytes("filled")), "{context}");
        self.count("records written by Java");
    }
}

/// Java writes the bytes of a decimal as a string.
fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, tidelog_schemas::CodecError> {
    schema.encode_confluent(json, None, &mut tidelog_schemas::Allowance::default())
}

fn parse(text: &str) -> Schema {
    Schema::parse(Format::Avro, text, &[]).expect(text)
}

/// Whether a stored text defines a record without a namespace.
fn has_null_namespace(text: &str) -> bool {
    let mut records = text.split(r#""type":"record","name":""#).skip(1);
    let first = records.next().and_then(|rest| rest.split('"').nth(2));
    first.is_some_and(|key| key != "namespace") || text.contains(r#""namespace":"""#)
}

#[test]
#[ignore = "needs Java and Avro's jars; run by tests/schemas/avro-judge"]
fn avro_java_agrees() {
    let number = |name| std::env::var(name).expect(name).parse::<u64>().expect(name);
    let (first, cases) = (number("AVRO_JUDGE_SEED"), number("AVRO_JUDGE_CASES"));
    let mut judge = Judge::start();
    for seed in first..first + cases {
        let random = RandomSchema::new(seed, 0);
        let text = random.text(seed);
        judge.printing(&text, None);
        if let Some((dependency, user)) = random.split() {
            judge.printing(&user, Some(&dependency));
        }
        for round in 1..=2 {
            let variant = RandomSchema::new(seed, round).text(round);
            judge.compatibility(&text, &variant);
            judge.compatibility(&variant, &text);
            judge.validity(&text, derive(seed, round));
            judge.our_record(&text, &random.value(derive(seed, round)));
            judge.java_record(&text, derive(seed, round));
        }
    }
    assert!(judge.process.wait().expect("the judge ends").success());
    for what in ["records read by Java", "records written by Java"] {
        assert!(judge.counts[what] as u64 >= cases, "{:#?}", judge.counts);
    }
    println!("Avro-Java agrees: {:#?}", judge.counts);
}
