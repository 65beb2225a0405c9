import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Broker, BrokerView } from './broker.ts'
import { KafkaClient } from './client.ts'

const ADDRESSES = new Map([
  [1, 'a:1'],
  [2, 'b:1'],
])

/** Returns the view of a broker for which `leader` has won the election of the same number. */
function viewLedBy(leader: number): BrokerView {
  const topic = { id: 't', partitions: 1, leader, leaderEpoch: leader, replicas: [1, 2], inSync: [leader] }
  return { addresses: ADDRESSES, controller: 1, topic }
}

test('KafkaClient does not follow a deposed leader of two replicas that responds first', async () => {
  const leaderIf = async (secondView: () => BrokerView): Promise<number | undefined> => {
    const view = async (address: string) => (address === 'a:1' ? viewLedBy(1) : sleep(10).then(secondView))
    const client = new KafkaClient(['a:1'], (address) => ({ view: () => view(address) }) as unknown as Broker)
    return (await client.topic('t'))?.leader
  }

  assert.equal(await leaderIf(() => viewLedBy(2)), 2)
  assert.equal(await leaderIf(() => assert.fail('it is down')), 1)
})
