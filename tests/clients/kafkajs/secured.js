'use strict'

// The `--secured` mode: runs each command from stdin and prints its result. See README.md.

const { readFileSync } = require('node:fs')
const { createInterface } = require('node:readline')
const { Kafka, logLevel } = require('kafkajs')
const { TIMEOUT_MS } = require('./client')

function newKafka(command, caFile) {
  const pem = command.certificate && readFileSync(command.certificate)
  return new Kafka({
    brokers: [command.bootstrap],
    logLevel: logLevel.NOTHING,
    connectionTimeout: TIMEOUT_MS,
    ssl: { ca: readFileSync(caFile), cert: pem, key: pem },
    sasl: command.mechanism && {
      mechanism: command.mechanism,
      username: command.user,
      password: command.password,
      oauthBearerProvider: async () => ({ value: command.jwt }),
    },
  })
}

async function produce(kafka, { topic, value }) {
  const producer = kafka.producer()
  try {
    await producer.connect()
    await producer.send({ topic, messages: [{ value }] })
    return ''
  } finally {
    await producer.disconnect()
  }
}

async function consume(kafka, { topic, group }) {
  const consumer = kafka.consumer({ groupId: group, maxWaitTimeInMs: 100 })
  try {
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    return await new Promise((resolve, reject) => {
      let value
      consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error))
      consumer.on(consumer.events.COMMIT_OFFSETS, () => resolve(value))
      consumer.run({ eachMessage: async ({ message }) => (value = message.value) }).catch(reject)
    })
  } finally {
    await consumer.disconnect()
  }
}

async function runCommands(caFile) {
  for await (const line of createInterface({ input: process.stdin })) {
    const command = Object.fromEntries(new URLSearchParams(line))
    try {
      const action = { produce, consume }[command.action]
      console.log(`done ${await action(newKafka(command, caFile), command)}`)
    } catch (error) {
      console.log(`error ${error.name} ${error.type ?? ''} ${error.message}`.replace(/\s+/g, ' '))
    }
  }
}

module.exports = { runCommands }
