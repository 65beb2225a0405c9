import { test } from 'node:test'
import { openEtcdControl } from '#cluster/control/etcd/client.ts'
import { controlContract } from '#cluster/control/control.contract.ts'
import { ControlCluster } from './cluster.ts'
import { EtcdModel } from './etcd-model.ts'
import { createSimFixture } from './testing/fixture.ts'

const TIMEOUTS = { timeoutMs: 60_000, attemptMs: 200 }

test('the client of simulated Raft members satisfies the Control contract', (t) => {
  const { world, incarnation } = createSimFixture(t)
  const cluster = new ControlCluster(world, 3, { snapshotAfterBytes: 4_000 })
  return controlContract(t, () => cluster.client(incarnation, TIMEOUTS))
})

test('the client of the etcd model satisfies the Control contract', (t) => {
  const { world, incarnation } = createSimFixture(t)
  const gateway = new EtcdModel(world)
  return controlContract(t, () =>
    openEtcdControl({ ...TIMEOUTS, addresses: ['a'], namespace: 'd' }, { ...incarnation, gateway }),
  )
})
