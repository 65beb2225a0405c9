import { test } from 'node:test'
import { openEtcdControl } from '#control/etcd/client.ts'
import { controlContract } from '#control/control.contract.ts'
import { ControlCluster } from './cluster.ts'
import { EtcdModel } from './etcd-model.ts'
import { stage } from './testing/stage.ts'

const PATIENCE = { timeoutMs: 60_000, attemptMs: 200 }

test('the client of simulated Raft members satisfies the Control contract', (t) => {
  const { world, life } = stage(t)
  const cluster = new ControlCluster(world, 3, { snapshotAfterBytes: 4_000 })
  return controlContract(t, () => cluster.client(life, PATIENCE))
})

test('the client of the etcd model satisfies the Control contract', (t) => {
  const { world, life } = stage(t)
  const gateway = new EtcdModel(world)
  return controlContract(t, () =>
    openEtcdControl({ ...PATIENCE, addresses: ['a'], namespace: 'd' }, { ...life, gateway }),
  )
})
