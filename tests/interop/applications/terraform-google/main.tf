terraform {
  required_providers {
    google = { source = "hashicorp/google" }
  }
}

variable "endpoint" { type = string }
variable "push_endpoint" { type = string }
variable "stage" { default = "first" }

locals {
  is_first = var.stage == "first"
  account  = "push@shop.iam.gserviceaccount.com"
  item     = { name = "item", type = "string" }
  note     = { name = "note", type = ["null", "string"], default = null }
}

provider "google" {
  project                = "shop"
  access_token           = "x"
  pubsub_custom_endpoint = "${var.endpoint}/v1/"
  # In its default universe, the provider sends the token to Google to learn the user's name.
  universe_domain = "tidelog.invalid"
}

resource "google_pubsub_schema" "order" {
  name = "order"
  type = "AVRO"

  definition = jsonencode({
    type   = "record"
    name   = "Order"
    fields = slice([local.item, local.note], 0, local.is_first ? 1 : 2)
  })
}

resource "google_pubsub_schema" "payment" {
  name       = "payment"
  type       = "PROTOCOL_BUFFER"
  definition = "syntax = \"proto3\";\nmessage Payment {\n  int64 cents = 1;\n}\n"
}

resource "google_pubsub_topic" "orders" {
  name                       = "orders"
  labels                     = { stage = var.stage }
  message_retention_duration = local.is_first ? "86600s" : null

  schema_settings {
    schema   = google_pubsub_schema.order.id
    encoding = "JSON"
  }
}

resource "google_pubsub_topic" "payments" {
  name = "payments"

  schema_settings {
    schema   = google_pubsub_schema.payment.id
    encoding = local.is_first ? "JSON" : "BINARY"
  }
}

resource "google_pubsub_topic" "dead" {
  name = "dead"
}

resource "google_pubsub_subscription" "billing" {
  name                       = "billing"
  topic                      = google_pubsub_topic.orders.id
  labels                     = { stage = var.stage }
  ack_deadline_seconds       = local.is_first ? 20 : 30
  message_retention_duration = "1200s"
  retain_acked_messages      = true
  enable_message_ordering    = true

  expiration_policy {
    ttl = local.is_first ? "300000.5s" : ""
  }

  retry_policy {
    minimum_backoff = local.is_first ? "10s" : "0.5s"
  }

  dead_letter_policy {
    dead_letter_topic     = google_pubsub_topic.dead.id
    max_delivery_attempts = local.is_first ? 10 : 5
  }
}

resource "google_pubsub_subscription" "large" {
  name                         = "large"
  topic                        = google_pubsub_topic.payments.id
  filter                       = "attributes.size = \"large\""
  enable_exactly_once_delivery = true
}

resource "google_pubsub_subscription" "dead" {
  name  = "dead"
  topic = google_pubsub_topic.dead.name
}

resource "google_pubsub_subscription" "pushed" {
  name  = "pushed"
  topic = google_pubsub_topic.orders.id

  push_config {
    push_endpoint = var.push_endpoint
    attributes    = { x-goog-version = "v1" }

    oidc_token {
      service_account_email = local.account
      audience              = local.is_first ? null : "shop"
    }
  }
}

resource "google_pubsub_subscription" "unwrapped" {
  name  = "unwrapped"
  topic = google_pubsub_topic.dead.id

  push_config {
    push_endpoint = var.push_endpoint

    no_wrapper {
      write_metadata = local.is_first
    }
  }
}

resource "google_pubsub_topic_iam_member" "publishers" {
  for_each = toset(["serviceAccount:${local.account}", "user:${var.stage}@example.com"])
  topic    = google_pubsub_topic.orders.name
  role     = "roles/pubsub.publisher"
  member   = each.key
}

resource "google_pubsub_topic_iam_binding" "dead" {
  topic   = google_pubsub_topic.dead.id
  role    = "roles/pubsub.publisher"
  members = ["serviceAccount:service-1@gcp-sa-pubsub.iam.gserviceaccount.com"]
}

resource "google_pubsub_subscription_iam_member" "billing" {
  subscription = google_pubsub_subscription.billing.name
  role         = "roles/pubsub.subscriber"
  member       = "serviceAccount:${local.account}"
}

resource "google_pubsub_subscription_iam_binding" "pushed" {
  subscription = google_pubsub_subscription.pushed.id
  role         = "roles/pubsub.viewer"
  members      = ["group:${var.stage}@example.com", "user:ann@example.com"]
}

data "google_iam_policy" "viewers" {
  binding {
    role    = "roles/pubsub.viewer"
    members = ["user:ann@example.com"]
  }
}

resource "google_pubsub_schema_iam_policy" "order" {
  schema      = google_pubsub_schema.order.name
  policy_data = data.google_iam_policy.viewers.policy_data
}
