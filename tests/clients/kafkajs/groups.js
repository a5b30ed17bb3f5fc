'use strict'

// Consumer group checks for kafkajs, which supports neither static membership nor cooperative rebalancing.

const PARTITIONS = 4
/** The broker's default minimum session timeout. */
const SESSION_TIMEOUT_MS = 6000

/** The owner of each partition, as reported by the members' rebalance events. */
class Owners {
  byPartition = new Map()
  violations = []

  assigned(member, partitions) {
    for (const partition of partitions) {
      if ((this.byPartition.get(partition) ?? member) !== member) {
        this.violations.push(`partition ${partition} has two owners`)
      }
      this.byPartition.set(partition, member)
    }
  }

  revoked(member) {
    for (const [partition, owner] of this.byPartition) if (owner === member) this.byPartition.delete(partition)
  }
}

/** A consumer in a group. */
class Member {
  constructor(kafka, groupId, topic, owners) {
    this.topic = topic
    this.owners = owners
    this.read = []
    this.assignment = []
    this.consumer = kafka.consumer({
      groupId,
      sessionTimeout: SESSION_TIMEOUT_MS,
      heartbeatInterval: 500,
      rebalanceTimeout: 10000,
      maxWaitTimeInMs: 100,
    })
  }

  async open() {
    this.consumer.on('consumer.group_join', ({ payload }) => {
      this.assignment = [...(payload.memberAssignment[this.topic] ?? [])].sort()
      this.owners.assigned(this, this.assignment)
    })
    this.consumer.on('consumer.rebalancing', () => this.revokeAll())
    await this.consumer.connect()
    await this.consumer.subscribe({ topics: [this.topic], fromBeginning: true })
    await this.consumer.run({
      autoCommit: false,
      eachMessage: async ({ partition, message }) => void this.read.push([partition, Number(message.offset)]),
    })
    return this
  }

  revokeAll() {
    this.assignment = []
    this.owners.revoked(this)
  }

  seek(partition, offset) {
    this.read = []
    this.consumer.seek({ topic: this.topic, partition, offset: `${offset}` })
  }

  async close() {
    this.revokeAll()
    await this.consumer.disconnect()
  }
}

class Groups {
  constructor(suite, { expect, until }) {
    Object.assign(this, { suite, expect, until, topic: suite.topic('group'), members: [] })
  }

  async run() {
    await this.check('group consumes from the beginning', () => this.consumeFromBeginning())
    await this.check('group resumes from committed offsets', () => this.resumeFromCommit())
    await this.check('seek and out-of-range offset reset', () => this.seeks())
    await this.check('rebalance with two members', () => this.share(2))
    await this.check('rebalance with three members', () => this.share(3))
    await this.check('list, describe and delete groups', () => this.adminOperations())
  }

  async check(name, body) {
    await this.suite.check(name, async () => {
      this.owners = new Owners()
      try {
        await body()
        this.expect('partition ownership violations', `${this.owners.violations}`, '')
      } finally {
        for (const member of this.members) await member.close()
        this.members = []
      }
    })
  }

  async join(group) {
    const member = new Member(this.suite.client.kafka, this.suite.topic(group), this.topic, this.owners)
    this.members.push(member)
    return member.open()
  }

  async leave(member) {
    this.members = this.members.filter(other => other !== member)
    await member.close()
  }

  async produce(count) {
    const records = Array.from({ length: count }, (_, n) => ({
      partition: n % PARTITIONS,
      key: null,
      value: Buffer.from(`${n}`),
      headers: [],
      timestamp: 1_700_000_000_000 + n,
    }))
    await this.suite.client.produce(this.topic, records, 'none', -1)
  }

  /** Waits for `count` records in total, and checks that each partition's offsets are consecutive from `first`. */
  async expectOffsets(member, first, count, partitions = [0, 1, 2, 3]) {
    await this.until('all records read', () => member.read.length >= count)
    for (const partition of partitions) {
      const offsets = member.read.filter(([at]) => at === partition).map(([, offset]) => offset)
      const expected = Array.from({ length: count / partitions.length }, (_, n) => first + n)
      this.expect(`offsets of partition ${partition}`, `${offsets}`, `${expected}`)
    }
    this.expect('records read', member.read.length, count)
  }

  async consumeFromBeginning() {
    await this.suite.client.createTopic(this.topic, PARTITIONS, { 'retention.ms': '-1' })
    await this.produce(200)
    const member = await this.join('readers')
    await this.expectOffsets(member, 0, 200)
    const offsets = Array.from({ length: PARTITIONS }, (_, partition) => ({
      topic: this.topic,
      partition,
      offset: '50',
    }))
    await member.consumer.commitOffsets(offsets)
    const groupId = this.suite.topic('readers')
    const fetched = await this.suite.client.admin.fetchOffsets({ groupId, topics: [this.topic] })
    const committed = fetched[0].partitions.map(({ partition, offset }) => `${partition}:${offset}`).sort()
    this.expect('committed offsets', `${committed}`, '0:50,1:50,2:50,3:50')
  }

  async resumeFromCommit() {
    await this.produce(40)
    await this.expectOffsets(await this.join('readers'), 50, 40)
  }

  async untilAll(member) {
    await this.until('all partitions assigned', () => member.assignment.length === PARTITIONS)
  }

  async seeks() {
    const member = await this.join('seekers')
    await this.expectOffsets(member, 0, 240)
    member.seek(1, 30)
    await this.expectOffsets(member, 30, 30, [1])
    member.seek(2, 1_000_000)
    await this.expectOffsets(member, 0, 60, [2])
  }

  /** Adds `count` members one at a time, then removes the last. Checks the assignment after each change. */
  async share(count) {
    const sharing = []
    while (sharing.length < count) {
      sharing.push(await this.join(`${count}-sharers`))
      await this.untilBalanced(sharing)
    }
    await this.leave(sharing.pop())
    await this.untilBalanced(sharing)
  }

  /** Waits until every partition has exactly one owner and assignment sizes differ by at most one. */
  async untilBalanced(sharing) {
    await this.until('a balanced assignment', () => {
      const counts = sharing.map(({ assignment }) => assignment.length)
      const all = sharing.flatMap(({ assignment }) => assignment).sort()
      return `${all}` === '0,1,2,3' && Math.max(...counts) - Math.min(...counts) <= 1
    })
  }

  async adminOperations() {
    const { admin } = this.suite.client
    const group = this.suite.topic('administered')
    const member = await this.join('administered')
    await this.untilAll(member)
    const { groups } = await admin.listGroups()
    this.expect('listed', groups.filter(({ groupId }) => groupId === group).length, 1)
    const described = await admin.describeGroups([group])
    this.expect('state', described.groups[0].state, 'Stable')
    this.expect('members', described.groups[0].members.length, 1)
    this.expect('deleting a non-empty group', await this.tryDelete(admin, group), 'NON_EMPTY_GROUP')
    await this.leave(member)
    await admin.setOffsets({ groupId: group, topic: this.topic, partitions: [{ partition: 0, offset: '7' }] })
    const fetched = await admin.fetchOffsets({ groupId: group, topics: [this.topic] })
    this.expect('offset after the reset', fetched[0].partitions.find(({ partition }) => partition === 0).offset, '7')
    // kafkajs joins the group to set offsets, and `setOffsets` may return before that member has left.
    let errorName
    await this.until('the group to become empty', async () => {
      errorName = await this.tryDelete(admin, group)
      return errorName !== 'NON_EMPTY_GROUP'
    })
    this.expect('deleting the empty group', errorName, 'none')
    this.expect('deleting the group again', await this.tryDelete(admin, group), 'GROUP_ID_NOT_FOUND')
  }

  /** Tries to delete the group. Returns the name of the error, or 'none' on success. */
  async tryDelete(admin, group) {
    try {
      await admin.deleteGroups([group])
    } catch (error) {
      return error.groups ? error.groups[0].error.type : error.type
    }
    return 'none'
  }
}

module.exports = { Groups }
