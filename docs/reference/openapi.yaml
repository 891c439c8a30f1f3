openapi: 3.1.0
info:
  title: Tidelog's own HTTP interfaces
  version: "1"
  description: |
    Health checks, metrics, server-sent events, webhooks, and the keys that verify Pub/Sub push tokens.

    Tidelog also implements HTTP APIs that others have defined, such as Confluent's REST API and schema registry. This
    document does not repeat them. The page openapi.md beside this file lists them.
  license:
    name: Apache-2.0
    identifier: Apache-2.0
servers:
  - url: "{scheme}://{address}"
    description: The HTTP port of any broker, which the setting `http.listener` names.
    variables:
      scheme: { default: http, enum: [http, https] }
      address: { default: "127.0.0.1:9292" }
# The empty requirement stands for a cluster that accepts anonymous clients.
security:
  - password: []
  - bearerToken: []
  - {}
tags:
  - name: Monitoring
    description: Every broker serves these operations.
  - name: Events
    description: These operations need `rest.enable = true`.
  - name: Webhooks
    description: |
      These operations need `rest.enable = true`. The ACLs of the topic name `webhook.NAME` apply to a webhook. A
      request body may have 256 KiB.
  - name: Push tokens
    description: Every Pub/Sub listener serves these operations. The HTTP port does not serve them.

paths:
  /healthz:
    get:
      operationId: getLiveness
      tags: [Monitoring]
      summary: Check that the broker's process responds
      security: []
      responses:
        "200":
          description: The process responds.
          content:
            text/plain:
              schema: { const: "ok\n" }

  /readyz:
    get:
      operationId: getReadiness
      tags: [Monitoring]
      summary: Check that the broker is ready for clients
      description: |
        The response is JSON if the `Accept` header contains `application/json`, and plain text otherwise. No
        credentials are needed. A caller that may read `/metrics` gets the names of partitions, and others get counts.
      security:
        - {}
        - metricsPassword: []
        - clientCertificate: []
      responses:
        "200":
          description: The broker is ready.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Readiness"
                properties:
                  ready: { const: true }
            text/plain:
              schema: { type: string, pattern: "^ready\\n" }
        "503":
          description: The broker is not ready, and the response gives the reasons.
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Readiness"
                properties:
                  ready: { const: false }
            text/plain:
              schema: { type: string, pattern: "^not ready\\n" }

  /metrics:
    get:
      operationId: getMetrics
      tags: [Monitoring]
      summary: Read the broker's metrics
      description: |
        The settings `http.password`, `http.tls` and `http.ssl.client.auth` decide which credentials are needed. By
        default, none are.
      security:
        - {}
        - metricsPassword: []
        - clientCertificate: []
      responses:
        "200":
          description: The metrics, in the text format of OpenMetrics 1.0.
          content:
            application/openmetrics-text:
              schema: { type: string, pattern: "# EOF\\n$" }
        "401":
          description: The user or the password is missing or wrong.
          headers:
            WWW-Authenticate: { $ref: "#/components/headers/WWW-Authenticate" }
          content:
            text/plain:
              schema: { type: string }
        "403":
          description: The broker requires HTTPS or a client certificate.
          content:
            text/plain:
              schema: { type: string }
        "503":
          description: All connections that `http.max.connections` allows are busy.
          content:
            text/plain:
              schema: { type: string }

  /topics/{topic}/events:
    parameters:
      - $ref: "#/components/parameters/Topic"
    get:
      operationId: followTopic
      tags: [Events]
      summary: Follow a topic as server-sent events
      description: |
        The stream has the committed records of up to 512 partitions. The user needs Read on the topic.

        The `id` of an event has the next offset of every partition, so a reader can resume at any broker. If the broker
        is temporarily unable to open the stream, it responds with status 200 and a single `failure` event, because an
        `EventSource` does not reconnect after an error status.
      security:
        - password: []
        - bearerToken: []
        - streamToken: []
        - {}
      parameters:
        - name: from
          in: query
          description: |
            Where a new stream starts: `latest`, `earliest`, a time such as `2026-12-20T13:30:00Z`, or an age such as
            `5m`. The broker ignores it if the request has an event id.
          schema: { type: string, default: latest }
        - name: partition
          in: query
          description: The only partition to follow. It is required for a topic with more than 512 partitions.
          schema: { type: integer, minimum: 0 }
        - name: key
          in: query
          description: Only records with exactly this key are sent.
          schema: { type: string }
        - name: Last-Event-ID
          in: header
          description: Resumes after the event with this id. A partition that the id lacks is read from its start.
          schema: { $ref: "#/components/schemas/EventId" }
        - name: last_event_id
          in: query
          description: The same as the header `Last-Event-ID`, which takes precedence.
          schema: { $ref: "#/components/schemas/EventId" }
      responses:
        "200":
          description: |
            The stream. OpenAPI 3.1 cannot describe single events, so the extension `x-events` gives the schema of the
            JSON in `data` for each event type. An event without an `event` field has the type `message`.
          headers:
            Access-Control-Allow-Origin:
              description: Present if the request has a `token`.
              schema: { const: "*" }
          content:
            text/event-stream:
              schema: { type: string }
              x-events:
                message: { $ref: "#/components/schemas/RecordEvent" }
                position: { $ref: "#/components/schemas/PositionEvent" }
                lag: { $ref: "#/components/schemas/LagEvent" }
                failure: { $ref: "#/components/schemas/Error" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /topics/{topic}/events/token:
    parameters:
      - $ref: "#/components/parameters/Topic"
    post:
      operationId: createStreamToken
      tags: [Events]
      summary: Get a token that opens the topic's event streams
      description: |
        A browser's `EventSource` cannot send an `Authorization` header, so it sends this token instead. The token opens
        streams of this topic for one minute, at any broker and from any origin. The user needs Read on the topic.
      responses:
        "200":
          description: The token.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/StreamToken" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /webhooks:
    get:
      operationId: listWebhooks
      tags: [Webhooks]
      summary: List the webhooks that the user may describe
      responses:
        "200":
          description: The webhooks, with their progress.
          content:
            application/json:
              schema:
                type: array
                items: { $ref: "#/components/schemas/WebhookWithProgress" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }
    post:
      operationId: createWebhook
      tags: [Webhooks]
      summary: Create a webhook
      description: |
        The user needs Create, AlterConfigs and Delete on the topic name `webhook.NAME`, Read on the group of that name
        and on the topic, and Create and Write on the topic `TOPIC.dlq`.

        If the webhook needs the receiver's consent, the broker asks for it before it responds. If the receiver refuses,
        the status is 422 and no webhook is created.
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/NewWebhook" }
      responses:
        "201":
          description: The webhook, with its signing secret. Only this response and that of a rotation show the secret.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/WebhookWithSecret" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "409": { $ref: "#/components/responses/Conflict" }
        "413": { $ref: "#/components/responses/TooLarge" }
        "422": { $ref: "#/components/responses/Invalid" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /webhooks/{name}:
    parameters:
      - $ref: "#/components/parameters/WebhookName"
    get:
      operationId: describeWebhook
      tags: [Webhooks]
      summary: Describe a webhook
      responses:
        "200":
          description: The webhook, with its progress.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/WebhookWithProgress" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }
    post:
      operationId: alterWebhook
      tags: [Webhooks]
      summary: Change a webhook's settings
      description: |
        A setting that the body omits keeps its value, and `null` restores the default. The user who changes a setting
        becomes the webhook's owner.

        If the URL or the format changes and the webhook needs consent, the broker asks the receiver again. If the
        receiver refuses, the status is 422. The webhook then keeps the new settings, and delivers nothing.
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/WebhookSettings"
              unevaluatedProperties: false
      responses:
        "200": { $ref: "#/components/responses/Webhook" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "409": { $ref: "#/components/responses/Conflict" }
        "413": { $ref: "#/components/responses/TooLarge" }
        "422": { $ref: "#/components/responses/Invalid" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }
    delete:
      operationId: deleteWebhook
      tags: [Webhooks]
      summary: Delete a webhook
      description: The topic and the dead-letter topic stay.
      responses:
        "204":
          description: The webhook is deleted.
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "409": { $ref: "#/components/responses/Conflict" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /webhooks/{name}/pause:
    parameters:
      - $ref: "#/components/parameters/WebhookName"
    post:
      operationId: pauseWebhook
      tags: [Webhooks]
      summary: Stop a webhook's deliveries
      description: The records wait in the topic, whose retention still applies to them.
      responses:
        "200": { $ref: "#/components/responses/Webhook" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "409": { $ref: "#/components/responses/Conflict" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /webhooks/{name}/resume:
    parameters:
      - $ref: "#/components/parameters/WebhookName"
    post:
      operationId: resumeWebhook
      tags: [Webhooks]
      summary: Resume a webhook's deliveries
      description: If the receiver has not consented yet, the broker asks it again. A refusal results in status 422.
      responses:
        "200": { $ref: "#/components/responses/Webhook" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "409": { $ref: "#/components/responses/Conflict" }
        "422": { $ref: "#/components/responses/Invalid" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /webhooks/{name}/secret:
    parameters:
      - $ref: "#/components/parameters/WebhookName"
    post:
      operationId: rotateWebhookSecret
      tags: [Webhooks]
      summary: Replace a webhook's signing secret
      requestBody:
        content:
          application/json:
            schema: { $ref: "#/components/schemas/SecretRotation" }
      responses:
        "200":
          description: The webhook, with its new secret.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/WebhookWithSecret" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "409": { $ref: "#/components/responses/Conflict" }
        "413": { $ref: "#/components/responses/TooLarge" }
        "422": { $ref: "#/components/responses/Invalid" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /webhooks/{name}/check:
    parameters:
      - $ref: "#/components/parameters/WebhookName"
    post:
      operationId: checkWebhook
      tags: [Webhooks]
      summary: Validate the URL and the settings of a webhook
      description: |
        The webhook need not exist. The broker changes nothing, and does not contact the receiver. The user needs
        AlterConfigs on the topic name `webhook.NAME`.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/WebhookSettings"
              unevaluatedProperties: false
      responses:
        "204":
          description: The settings are valid, and `webhook.targets` lists the receiver.
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "413": { $ref: "#/components/responses/TooLarge" }
        "422": { $ref: "#/components/responses/Invalid" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /webhooks/{name}/test:
    parameters:
      - $ref: "#/components/parameters/WebhookName"
    post:
      operationId: testWebhook
      tags: [Webhooks]
      summary: Send a test event to a webhook's receiver
      description: |
        The broker sends one signed event of the type `tidelog.test`, and does not retry it. The status is 409 if the
        receiver has not consented.
      responses:
        "200":
          description: The outcome of the attempt, whether or not the receiver has accepted the event.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/TestResult" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "401": { $ref: "#/components/responses/Unauthenticated" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "409": { $ref: "#/components/responses/Conflict" }
        "429": { $ref: "#/components/responses/TooManyRequests" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /webhooks/{name}/validation:
    parameters:
      - $ref: "#/components/parameters/WebhookName"
    get:
      operationId: validateWebhook
      tags: [Webhooks]
      summary: Consent to a webhook as its receiver
      description: |
        This is the `validationUrl` in the validation event of a webhook with the format `eventgrid`. The receiver uses
        the URL unchanged. It is valid once, for ten minutes, and needs no other credentials.
      security: []
      parameters:
        - name: owner
          in: query
          required: true
          description: An opaque value, with which the broker finds the webhook.
          schema: { type: string }
        - name: code
          in: query
          required: true
          description: The `validationCode` of the event.
          schema: { type: string }
      responses:
        "200":
          description: The consent is recorded.
          content:
            application/json:
              schema:
                type: object
                required: [validated]
                additionalProperties: false
                properties:
                  validated: { $ref: "#/components/schemas/WebhookName" }
        "400": { $ref: "#/components/responses/BadRequest" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "409": { $ref: "#/components/responses/Conflict" }
        "503": { $ref: "#/components/responses/Unavailable" }

  /.well-known/openid-configuration:
    servers: &pubsub
      - url: "{scheme}://{pubsubAddress}"
        description: A Pub/Sub listener of any broker.
        variables:
          scheme: { default: http, enum: [http, https] }
          pubsubAddress: { default: "127.0.0.1:8085" }
    get:
      operationId: getPushTokenIssuer
      tags: [Push tokens]
      summary: Discover the issuer of the tokens that push subscriptions send
      security: []
      responses:
        "200":
          description: The discovery document of OpenID Connect.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Issuer" }
        default: { $ref: "#/components/responses/PubSubError" }

  /.well-known/jwks.json:
    servers: *pubsub
    get:
      operationId: getPushTokenKeys
      tags: [Push tokens]
      summary: Get the public keys that verify the tokens of push subscriptions
      description: A replaced key stays in the set for another hour.
      security: []
      responses:
        "200":
          description: A JSON Web Key Set.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/KeySet" }
        default: { $ref: "#/components/responses/PubSubError" }

components:
  securitySchemes:
    password:
      type: http
      scheme: basic
      description: The name and the password of one of the cluster's users. They need HTTPS or a loopback address.
    bearerToken:
      type: http
      scheme: bearer
      bearerFormat: JWT
      description: An OAuth token that one of the listeners would accept. It needs HTTPS or a loopback address.
    streamToken:
      type: apiKey
      in: query
      name: token
      description: A token from `POST /topics/{topic}/events/token`. An invalid or expired token gets status 403.
    metricsPassword:
      type: http
      scheme: basic
      description: The values of the settings `http.user` and `http.password`.
    clientCertificate:
      type: mutualTLS
      description: |
        With `http.ssl.client.auth = requested`, a certificate replaces the password. With `required`, it is needed in
        addition to any password.

  parameters:
    Topic:
      name: topic
      in: path
      required: true
      schema: { type: string, minLength: 1, maxLength: 255 }
    WebhookName:
      name: name
      in: path
      required: true
      schema: { $ref: "#/components/schemas/WebhookName" }

  headers:
    WWW-Authenticate:
      required: true
      schema: { const: Basic realm="Tidelog" }
    Retry-After:
      description: The number of seconds to wait before the next attempt.
      schema: { type: string, pattern: "^[0-9]+$" }

  responses:
    Webhook:
      description: The webhook after the change.
      content:
        application/json:
          schema:
            $ref: "#/components/schemas/Webhook"
            unevaluatedProperties: false
    BadRequest:
      description: A name or a parameter is malformed, or the body is not JSON.
      content: &error
        application/json:
          schema: { $ref: "#/components/schemas/Error" }
        application/vnd.kafka.v2+json:
          schema: { $ref: "#/components/schemas/Error" }
    Unauthenticated:
      description: The credentials are missing or wrong.
      headers:
        WWW-Authenticate: { $ref: "#/components/headers/WWW-Authenticate" }
      content: *error
    Forbidden:
      description: |
        The user lacks a permission, the stream token is invalid, credentials were sent without HTTPS, or the request's
        host or origin is not allowed.
      content: *error
    NotFound:
      description: The topic, the partition or the webhook does not exist, or the validation URL is no longer valid.
      content: *error
    Conflict:
      description: The webhook exists already, or its state does not allow the request.
      content: *error
    TooLarge:
      description: The body is too large.
      content: *error
    Invalid:
      description: A field is unknown or invalid, `webhook.targets` does not allow the URL, or the receiver has refused.
      content: *error
    TooManyRequests:
      description: The user has reached a limit, or too many authentications from this address have failed.
      headers:
        Retry-After: { $ref: "#/components/headers/Retry-After" }
      content: *error
    Unavailable:
      description: |
        The broker cannot serve the request now, and the client may retry it. The body is plain text if all connections
        that `http.max.connections` allows are busy.
      headers:
        Retry-After: { $ref: "#/components/headers/Retry-After" }
      content:
        application/json:
          schema: { $ref: "#/components/schemas/Error" }
        application/vnd.kafka.v2+json:
          schema: { $ref: "#/components/schemas/Error" }
        text/plain:
          schema: { type: string }
    PubSubError:
      description: An error in the format of Pub/Sub's REST API.
      content:
        application/json:
          schema:
            type: object
            required: [error]
            properties:
              error:
                type: object
                required: [code, message, status]
                properties:
                  code: { type: integer, description: The HTTP status. }
                  message: { type: string }
                  status: { type: string, examples: [FAILED_PRECONDITION, UNAVAILABLE] }

  schemas:
    Error:
      type: object
      required: [error_code, message]
      additionalProperties: false
      properties:
        error_code:
          type: integer
          description: |
            The first three digits are the HTTP status. The longer codes are those of Confluent's REST API: 40101 for
            failed authentication, 40301 for a forbidden request, 40401 for an unknown topic and 40402 for an unknown
            partition.
        message: { type: string }

    Readiness:
      type: object
      required: [ready, status, reasons, notes]
      additionalProperties: false
      properties:
        ready: { type: boolean }
        status:
          description: The status of the broker, which is `serving` in normal operation.
          type: string
        reasons:
          description: Why the broker is not ready.
          type: array
          items: { type: string }
        notes:
          description: Problems that need attention, but do not make the broker unready.
          type: array
          items: { type: string }

    EventId:
      description: The next offset of each partition.
      type: string
      pattern: "^[0-9]+:[0-9]+(,[0-9]+:[0-9]+)*$"
      examples: ["0:41,1:17"]

    RecordEvent:
      description: A record. Its key, its value and its headers are each cut at 64 KiB.
      type: object
      required: [partition, offset, timestamp, key, value, headers]
      additionalProperties: false
      properties:
        partition: { type: integer }
        offset: { type: integer, format: int64 }
        timestamp: { type: integer, format: int64, description: Milliseconds since the Unix epoch. }
        key:
          description: The key as `key_encoding` says. Without `key_encoding`, the record has no key and this is `null`.
        key_encoding: { $ref: "#/components/schemas/Encoding" }
        value:
          description: The value as `value_encoding` says. Without `value_encoding`, the record has no value.
        value_encoding: { $ref: "#/components/schemas/Encoding" }
        headers:
          type: array
          items:
            type: object
            required: [key, value]
            additionalProperties: false
            properties:
              key: { type: string }
              value: { type: [string, "null"], contentEncoding: base64 }
        truncated:
          description: Present if a part of the record was cut.
          const: true

    Encoding:
      description: |
        `json` is any JSON value, and is also used for data that has a registered schema. `text` is a string. `base64`
        is a string with the Base64 of binary data.
      enum: [json, text, base64]

    PositionEvent:
      description: This event only carries an `id`. It begins the stream, and is repeated every 15 seconds.
      type: object
      additionalProperties: false

    LagEvent:
      description: The log does not have the reader's position, so the stream continues at another offset.
      type: object
      required: [partition, from, to]
      additionalProperties: false
      properties:
        partition: { type: integer }
        from: { type: [integer, "null"], format: int64, description: The reader's position. }
        to: { type: integer, format: int64, description: The offset at which the stream continues. }

    StreamToken:
      type: object
      required: [token, expires_in]
      additionalProperties: false
      properties:
        token: { type: string }
        expires_in: { type: integer, description: The token's lifetime in seconds. }

    WebhookName:
      type: string
      pattern: "^[A-Za-z0-9_-]{1,64}$"

    Secret:
      description: A secret of Standard Webhooks, which is `whsec_` and the Base64 of 24 to 64 bytes.
      type: string
      pattern: "^whsec_[A-Za-z0-9+/]{32,86}={0,2}$"

    WebhookSettings:
      description: In a request, `null` stands for the default.
      type: object
      properties:
        url:
          description: The receiver, which `webhook.targets` must allow. Responses do not show the URL's query.
          type: string
        format:
          enum: [cloudevents, eventgrid, eventgrid-cloudevents, null]
          default: cloudevents
        handshake:
          description: Whether a receiver of the format `cloudevents` must consent. Those of other formats always must.
          type: [boolean, "null"]
          default: false
        order:
          description: Whether a record delays only the later records of its key, or all later records of its partition.
          enum: [key, partition, null]
          default: key
        on_failure:
          description: Whether a record goes to the topic `TOPIC.dlq` after its last attempt, or is retried for ever.
          enum: [dead-letter, wait, null]
          default: dead-letter
        max_attempts:
          description: Replaces the format's limit of attempts.
          type: [integer, "null"]
          minimum: 1
          maximum: 10000
        retry_delays_ms:
          description: Replaces the default delays between attempts, unless it is empty.
          type: [array, "null"]
          maxItems: 25
          items: { type: integer, minimum: 10, maximum: 3600000 }
        batch_size:
          description: Makes each request an array of up to this many events. It needs the order `key`.
          type: [integer, "null"]
          minimum: 1
          maximum: 500
        rate:
          description: The highest number of records per second.
          type: [integer, "null"]
          minimum: 1
        event_types:
          description: Only events of these types are delivered, unless the list is empty. Case is ignored.
          type: [array, "null"]
          maxItems: 25
          items: { type: string, maxLength: 255 }
        subject_prefix:
          description: Only events whose subject begins with this text are delivered. Case is ignored.
          type: [string, "null"]
          maxLength: 255
        subject_suffix:
          description: Only events whose subject ends with this text are delivered. Case is ignored.
          type: [string, "null"]
          maxLength: 255

    NewWebhook:
      $ref: "#/components/schemas/WebhookSettings"
      required: [name, topic, url]
      unevaluatedProperties: false
      properties:
        name: { $ref: "#/components/schemas/WebhookName" }
        topic: { type: string, description: An existing topic. }
        from:
          description: Whether the webhook also delivers the records that the topic has already.
          enum: [latest, earliest]
          default: latest
        secret:
          description: Without a secret, the broker generates one.
          $ref: "#/components/schemas/Secret"

    Webhook:
      $ref: "#/components/schemas/WebhookSettings"
      required:
        [name, topic, url, format, handshake, order, on_failure, max_attempts, retry_delays_ms, batch_size, rate,
         event_types, subject_prefix, subject_suffix, owner, dead_letter_topic, state, reason]
      properties:
        name: { $ref: "#/components/schemas/WebhookName" }
        topic: { type: string }
        owner: { type: string, description: The user with whose permissions the webhook reads the topic. }
        dead_letter_topic: { type: [string, "null"] }
        state:
          description: An `unvalidated` webhook waits for its receiver's consent, and a `held` one for the release of a restored cluster.
          enum: [active, paused, unvalidated, held]
        reason: { type: [string, "null"], description: Why the webhook is not active. }

    WebhookWithSecret:
      $ref: "#/components/schemas/Webhook"
      required: [secret]
      unevaluatedProperties: false
      properties:
        secret: { $ref: "#/components/schemas/Secret" }

    WebhookWithProgress:
      description: The counts are `null` if the broker could not get them from all partitions within five seconds.
      $ref: "#/components/schemas/Webhook"
      required: [queue, waiting, in_flight, retrying, dead_letters, health, last_failure]
      unevaluatedProperties: false
      properties:
        queue: { type: string, description: The name of the webhook's subscription in the `tidelog queue` commands. }
        waiting: { type: [integer, "null"], description: The number of records that wait for delivery. }
        in_flight: { type: [integer, "null"], description: The number of records that are being delivered. }
        retrying: { type: [integer, "null"], description: The number of records that wait for a retry. }
        dead_letters: { type: [integer, "null"], description: The number of dead letters that the webhook has written. }
        health:
          enum: [ok, slow, failing, unknown]
          description: "`failing` if the latest attempt in a partition has failed, and `slow` if one has lasted three seconds."
        last_failure:
          type: [object, "null"]
          required: [time_ms, reason]
          additionalProperties: false
          properties:
            time_ms: { type: integer, format: int64, description: Milliseconds since the Unix epoch. }
            reason: { type: string }

    SecretRotation:
      type: object
      additionalProperties: false
      properties:
        secret:
          description: Without a secret, the broker generates one.
          $ref: "#/components/schemas/Secret"
        overlap_ms:
          description: For this time, each delivery is also signed with the replaced secret.
          type: integer
          format: int64
          minimum: 0
          default: 86400000

    TestResult:
      type: object
      required: [delivered, status, result]
      additionalProperties: false
      properties:
        delivered: { type: boolean, description: Whether the receiver has responded with a status from 200 to 299. }
        status: { type: [integer, "null"], description: "The receiver's HTTP status, if it has responded." }
        result: { type: string, description: The outcome in words. }

    Issuer:
      type: object
      required:
        [issuer, jwks_uri, id_token_signing_alg_values_supported, response_types_supported, subject_types_supported]
      additionalProperties: false
      properties:
        issuer:
          description: The setting `pubsub.oidc.issuer`. Without it, this is `urn:tidelog:` and the cluster id.
          type: string
        jwks_uri: { type: string, format: uri }
        id_token_signing_alg_values_supported: { const: [ES256] }
        response_types_supported: { const: [id_token] }
        subject_types_supported: { const: [public] }

    KeySet:
      type: object
      required: [keys]
      additionalProperties: false
      properties:
        keys:
          type: array
          minItems: 1
          items:
            type: object
            required: [kty, crv, alg, use, kid, x, "y"]
            additionalProperties: false
            properties:
              kty: { const: EC }
              crv: { const: P-256 }
              alg: { const: ES256 }
              use: { const: sig }
              kid: { type: string }
              x: { type: string }
              "y": { type: string }
