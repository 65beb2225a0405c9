/**
 * Installs the Helm chart as docs/production/containers.md prints it, and operates it under a real kubelet. After each
 * step, no request may have failed, no container may have crashed, and the node must not have been asked for state.
 */
import assert from 'node:assert/strict'
import type { ChildProcess } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { waitFor } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { parseYaml, renderYaml } from '#tools/lib/yaml.ts'
import { cheapReads, coldCalls, warmCalls } from './autoscaling.ts'
import { type Callers, startCallers } from './callers.ts'
import { type Chain, startChain } from './chain.ts'
import { S3_ENDPOINT, startNode, startS3, watchCrashes } from './kubernetes-node.ts'
import { sh } from './namespaces.ts'
import {
  expectLowRetention,
  GUIDE,
  healthy,
  metricOf,
  metricsOf,
  moveGateways,
  podsOf,
  printed,
  settle,
  upgrade,
  WORKLOADS,
} from './release.ts'
import { commandOf, runStep, until } from './steps.ts'

const WAIT_MS = 120_000

interface Trial {
  readonly callers: Callers
  s3: ChildProcess
}

/** The steps after the installation, in order. Each one also runs alone. */
export const STEPS: Readonly<Record<string, (trial: Trial) => Promise<void>>> = {
  async scale() {
    await scaleOnDemand(2)
    await upgrade('replica.count=3')
    assert.equal((await podsOf('on-demand')).length, 2, 'an upgrade keeps the number of an autoscaler')
    await scaleOnDemand(1)
    await upgrade('replica.count=2')
    await healthy()
  },

  async secret() {
    const old = await sh('kubectl get secret drover -o jsonpath={.data.secret} | base64 -d')
    const next = randomBytes(32).toString('hex')
    for (const lines of [[old, next], [next, old], [next]]) {
      writeFileSync('secret', `${lines.join('\n')}\n`)
      await assertReplacesEveryPod(() => sh(commandOf(GUIDE, 'apply a round')))
      await healthy()
    }

    await doctorWith(next)
    await assert.rejects(doctorWith(old), /give every machine the same secret/)
  },

  async trim({ callers }) {
    if (!(await sh('kubectl get pvc')).includes('data-drover-replica-2')) {
      await upgrade('replica.count=3')
      await upgrade('replica.count=2')
    }
    // The snapshot must be of a block that the removed replica does not have.
    const wanted = callers.head() + 10
    await waitFor(`block ${wanted}`, WAIT_MS, () => callers.head() >= wanted || undefined)
    await until('kubectl exec drover-replica-0 -c snapshot -- drover snapshot create --keep 1', /created/)
    const retain = 'drover snapshot retain --keep 1 --retention-time 1s --datadir /var/lib/drover/by-hand'
    await until(`kubectl exec drover-retain-0 -- ${retain}`, /trimmed [1-9]/)
    await upgrade('replica.count=3')
    assert.match(await sh('cat logs/*drover-replica-2_*'), /feed has been trimmed past the stored position/)
    await upgrade('replica.count=2')
    await expectLowRetention()
  },

  async roll({ callers }) {
    const { resumed } = callers.counts
    await assertReplacesEveryPod(() => upgrade('config.logFormat=json,config.gateway.port=9545'))
    assert.ok(callers.counts.resumed > resumed, 'the subscription has resumed')
  },

  async s3(trial) {
    trial.s3.kill('SIGKILL')
    await sh(commandOf(GUIDE, 'rebuild a store'))
    await assert.rejects(sh(evictionOf('drover-replica-0')), /disruption budget/)
    await until('kubectl wait --for=condition=Ready pod/drover-replica-1')
    assert.equal(await metricOf('drover-replica-1', 'drover_replica_state_sync_progress_ratio'), 1)
    await scaleOnDemand(2)
    // From here on, the copy that was made without S3 is the only one.
    await until(evictionOf('drover-replica-0'))
    await scaleOnDemand(1)
    trial.s3 = startS3()
  },

  async mistype() {
    const versions = () => sh(`kubectl get ${WORKLOADS} -o jsonpath={..metadata.generation}`)
    const before = await versions()
    await assert.rejects(upgrade('config.gateway.maxLags=2'), /maxLags/)
    await assert.rejects(upgrade('config.gateway.maxLag=soon'), /maxLag must be/)
    assert.equal(await versions(), before)
  },

  async move() {
    await moveGateways(2)
    await moveGateways(0)
  },

  // These come last, because once metrics-server runs, the autoscaler would undo `scaleOnDemand`.
  cold: coldCalls,
  warm: warmCalls,
  gateways: cheapReads,
}

/** Installs the chart and runs these steps, as far as they can run. Returns whether all have passed. */
export async function runKubernetes(images: string, steps: readonly string[]): Promise<boolean> {
  const [chain] = await Promise.all([startChain(), startNode(images)])
  const crashes = watchCrashes()
  const s3 = startS3()
  if (!(await runStep('kubernetes/install', () => install(chain).then(() => [...crashes])))) return false
  const address = await sh('kubectl get service drover -o jsonpath={.spec.clusterIP}')
  const trial = { callers: await startCallers(`http://${address}:8545`, chain), s3 }
  const results: boolean[] = []
  for (const name of steps) {
    const { requests } = trial.callers.counts
    let hasFinished = false
    const step = async () => {
      await STEPS[name]?.(trial)
      await settle()
      hasFinished = true
      return [...(await trial.callers.check()), ...crashes]
    }
    results.push(await runStep(`kubernetes/${name}`, step))
    console.log(`     ${trial.callers.counts.requests - requests} requests`)
    if (!hasFinished) break
  }
  const { requests, resumed } = trial.callers.counts
  console.log(`     ${requests} requests, and the subscription resumed ${resumed} times`)
  return !results.includes(false)
}

async function install({ key }: Chain): Promise<void> {
  const [example = '', policy = ''] = GUIDE.blocksOf('yaml')
  const values = parseYaml(example.replaceAll('KEY', key))
  // What differs here: the chain, the S3 server, and the size of the machine.
  values.config.chain = 1337
  values.config.snapshots.s3Endpoint = S3_ENDPOINT
  values.config.feed.kafka.length = 1
  values.config.control.etcd.length = 1
  values.config.replica.rpcThreads = 1
  for (const role of ['master', 'replica', 'onDemand', 'gateway', 'snapshots'])
    values[role] = { ...values[role], resources: { requests: { cpu: '50m', memory: '128Mi' } } }
  values.onDemand.resources.requests['ephemeral-storage'] = 0
  // The requests must fit on two cores, so the autoscalers aim above them, near the least that the chart allows.
  values.onDemand.autoscaling.targetCPUUtilizationPercentage = 300
  values.gateway.autoscaling = { targetCPUUtilizationPercentage: 240 }
  values.onDemand.autoscaling.maxReplicas = 8
  writeFileSync('values.yaml', renderYaml(values))
  writeFileSync('policy.yaml', policy)
  symlinkSync(join(ROOT, 'deploy'), 'deploy')
  await sh('kubectl apply --validate=strict -f policy.yaml')
  await sh(printed('helm install'))
  await settle()
  await healthy()
  for (const pod of ['drover-replica-1 -c replica', ...(await podsOf('on-demand'))])
    await sh(`kubectl exec ${pod} -- drover doctor`)
}

/** Makes a change, waits for its rollout, and checks that no pod from before it remains. */
async function assertReplacesEveryPod(change: () => Promise<unknown>): Promise<void> {
  const uids = async () => (await sh('kubectl get pods -o jsonpath={..metadata.uid}')).split(' ')
  const before = await uids()

  await change()
  await settle()

  const remaining = (await uids()).filter((uid) => before.includes(uid))
  assert.deepEqual(remaining, [], 'every pod is replaced')
}

/** Runs `drover doctor` in a pod, so that it greets the other members with this secret. @throws if they refuse it */
async function doctorWith(secret: string): Promise<void> {
  const script = `umask 077; echo ${secret} >/tmp/secret; DROVER_SECRET_FILE=/tmp/secret drover doctor`
  await sh(`kubectl exec drover-replica-0 -c replica -- sh -c '${script}'`)
}

/** Sets the number of on-demand replicas as an autoscaler would, and waits until each of them serves calls. */
async function scaleOnDemand(count: number): Promise<void> {
  await sh(`kubectl scale deployment drover-on-demand --replicas ${count}`)
  await settle()
  const pods = await podsOf('on-demand')
  assert.equal(pods.length, count)
  for (const pod of pods)
    await until(metricsOf(pod), /^drover_replica_calls_total\{.*method="eth_call".*\} [1-9]/m)
}

function evictionOf(name: string): string {
  const eviction = JSON.stringify({ apiVersion: 'policy/v1', kind: 'Eviction', metadata: { name } })
  return `echo '${eviction}' | kubectl create --raw /api/v1/namespaces/default/pods/${name}/eviction -f -`
}
