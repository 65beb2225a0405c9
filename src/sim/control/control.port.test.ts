import { test } from 'node:test'
import { openEtcdControl } from '#control/etcd/client.ts'
import { controlContract } from '#control/control.contract.ts'
import { ControlCluster } from './cluster.ts'
import { EtcdModel } from './etcd-model.ts'
import { stage } from './testing/stage.ts'

const PATIENCE = { timeoutMs: 60_000, attemptMs: 200 }

test('simulated members behind the Control port', (t) => {
  const { world, life } = stage(t)
  const cluster = new ControlCluster(world, 3, { snapshotAfterBytes: 4_000 })
  return controlContract(t, () => cluster.client(life, PATIENCE))
})

test('the model of etcd behind the Control port', (t) => {
  const { world, life } = stage(t)
  const gateway = new EtcdModel(world)
  return controlContract(t, () =>
    openEtcdControl({ ...PATIENCE, addresses: ['a'], namespace: 'd' }, { ...life, gateway }),
  )
})
