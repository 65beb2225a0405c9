/** The files in deploy/, each checked by the real program that consumes it. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { startControlRig } from '#test/e2e/control/rig.ts'
import { Anvil } from '#test/support/anvil.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { makeBrokers } from '#test/support/kafka-broker.ts'
import { KUBERNETES, needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { startControlPlane } from './api-server.ts'
import { type Pod, processesOf } from './kubelet.ts'

const WAIT_MS = 180_000
const CHART = join(ROOT, 'deploy', 'helm', 'drover')
const ROLE = 'app.kubernetes.io/component'

test('Compose accepts its file, and runs the master in a container of its own', needs('kubernetes'), () => {
  const args = ['-f', join(ROOT, 'deploy', 'compose.yaml'), 'config', '--format', 'json']
  const { stdout, stderr } = spawnSync(join(KUBERNETES, 'bin', 'docker-compose'), args, { encoding: 'utf8' })
  assert.equal(stderr, '')
  const { drover, master } = JSON.parse(stdout).services
  assert.deepEqual(drover.command, ['run', '--roles', 'except-master'])
  assert.deepEqual(master.command, ['run', '--roles', 'master'])
})

test('the Helm chart', needs('kubernetes', 'etcd', 'kafka', 'anvil'), async (t) => {
  await using stack = new AsyncDisposableStack()
  const dir = stack.adopt(mkdtempSync(join(tmpdir(), 'drover-helm-')), (it) =>
    rmSync(it, { recursive: true }),
  )
  const etcd = stack.use(await startControlRig('etcd', { count: 1 }))
  const etcdUrls = etcd.members.map(({ port }) => `http://127.0.0.1:${port}`)
  const { brokers } = stack.adopt(await makeBrokers(1), (it) => it.end())
  const anvil = stack.adopt(await Anvil.plain('--block-time', '2'), (it) => it.stop())
  const { kubectl, helm } = stack.use(await startControlPlane(dir, etcdUrls))
  const get = async (...what: readonly string[]) => JSON.parse(await kubectl('get', ...what, '-o', 'json'))
  const podsOf = (release: string, count: number): Promise<Pod[]> =>
    waitFor(`${count} pods`, WAIT_MS, async () => {
      const { items } = await get('pods', '-l', `app.kubernetes.io/instance=${release}`)
      return items.length === count ? items : undefined
    })
  const config = {
    chain: 31337,
    feed: { kafka: brokers.map(({ address }) => address) },
    control: { etcd: etcdUrls },
    master: { client: anvil.http },
  }
  const valuesFile = (values: object): string[] => {
    const path = join(dir, `${crypto.randomUUID()}.json`)
    writeFileSync(path, JSON.stringify(values))
    return ['-f', path]
  }
  const required = valuesFile({ config })

  await t.test('says what is missing or not supported', async () => {
    const render = (...more: readonly string[]) => helm('template', 'drover', CHART, ...more)
    await assert.rejects(render(), /set config\.feed\.kafka/)
    await assert.rejects(render('--set', 'config.feed.kafka={k:9092}'), /set config\.control\.etcd/)
    await assert.rejects(
      render(...required, '--set', 'config.replica.port=1'),
      /config\.replica\.port is not/,
    )
    await render('--set', 'config.feed.kafka={k:9092},gateway.count=1')
  })

  await t.test('restarts only the pods that read a changed section', async () => {
    const render = (change: string) =>
      helm('template', 'drover', CHART, ...required, '--set', `config.snapshots.url=s3://bucket,${change}`)
    const before = await render('gateway.count=3')
    assert.match(before, /args: \[snapshot, create/)
    const changes = { 'gateway.drainTimeout=9s': 1, 'master.client=ws://other': 1, 'logLevel=debug': 4 }
    for (const [change, count] of Object.entries(changes)) {
      const checksums = (await render(`config.${change}`)).match(/checksum\/config: \w+/g) ?? []
      assert.equal(checksums.filter((one) => !before.includes(one)).length, count, change)
    }
  })

  await t.test('is valid with every feature, and so are its cluster file and its commands', async () => {
    await kubectl('apply', '--server-side', '-f', join(KUBERNETES, 'servicemonitors.yaml'))
    await kubectl('wait', '--for=condition=established', 'crd/servicemonitors.monitoring.coreos.com')
    const peers = [{ podSelector: { matchLabels: { app: 'indexer' } } }]
    const values = valuesFile({
      config: { snapshots: { url: 's3://bucket/prefix', every: '1h' }, gateway: { port: 9545 } },
      snapshots: { dedicated: true },
      existingTlsSecret: 'tls',
      env: [{ name: 'AWS_REGION', value: 'eu-west-1' }],
      envFrom: [{ secretRef: { name: 's3' } }],
      extraVolumes: [{ name: 'keys', secret: { secretName: 'keys' } }],
      extraVolumeMounts: [{ name: 'keys', mountPath: '/etc/keys' }],
      master: {
        nodeSelector: { disk: 'nvme' },
        podAnnotations: { team: 'rpc' },
        extraVolumes: [{ name: 'node', persistentVolumeClaim: { claimName: 'geth' } }],
        extraVolumeMounts: [{ name: 'node', mountPath: '/run/geth' }],
      },
      replica: {
        autoscaling: { enabled: true },
        persistence: { storageClass: 'nvme' },
        basePersistence: {
          size: '1Ti',
          dataSource: { apiGroup: 'snapshot.storage.k8s.io', kind: 'VolumeSnapshot', name: 'base' },
        },
      },
      networkPolicy: { callers: peers },
      serviceMonitor: { enabled: true, labels: { release: 'prometheus' } },
    })
    await helm('lint', '--strict', CHART, ...required, ...values)
    const manifests = join(dir, 'all.yaml')
    writeFileSync(manifests, await helm('template', 'all', CHART, ...required, ...values))
    await kubectl('apply', '--validate=strict', '--warnings-as-errors', '-f', manifests)
    // Until an autoscaler acts, a StatefulSet without a number has one pod.
    const pods = await podsOf('all', 2 + 1 + 3 + 1 + 1)
    for (const { metadata, spec } of pods) {
      const args = spec.containers.flatMap((container) => container.args)
      for (const arg of ['create', '--serve=none'])
        assert.equal(args.includes(arg), metadata.labels[ROLE] === 'snapshot', arg)
    }
    const path = join(dir, 'all-drover.yaml')
    writeFileSync(path, (await get('configmap', 'all-drover')).data['drover.yaml'])
    assert.equal(parseClusterFile(readFileSync(path, 'utf8'), { path, environment: {} }).cluster, 'all')
    const containers = new Map(
      pods.flatMap(({ spec }) => spec.containers.map((one) => [one.name, one] as const)),
    )
    assert.deepEqual([...containers.keys()].sort(), ['gateway', 'master', 'replica', 'retain', 'snapshot'])
    for (const [name, container] of containers)
      assert.equal(JSON.stringify(container).includes('/run/geth'), name === 'master', name)
    for (const [name, container] of containers)
      assert.equal(JSON.stringify(container).includes('drover-base'), /replica|snapshot/.test(name), name)
    for (const { resources } of containers.values())
      assert.ok(resources.requests?.cpu && resources.requests.memory)
    for (const name of ['snapshot', 'retain']) {
      const args = containers.get(name)?.args ?? []
      const { code, output } = await DroverProcess.run('config', 'show', '--config', path, ...args)
      assert.equal(code, 0, output)
      assert.match(output, /s3:\/\/bucket\/prefix/)
    }
    const { spec } = await get('networkpolicy', 'all-drover')
    assert.deepEqual(spec.ingress[1], { from: peers, ports: [{ port: 'rpc', protocol: 'TCP' }] })
  })

  await t.test(
    'installs pods that become ready and follow the node, each role under a disruption budget',
    async () => {
      await helm(
        'install',
        'drover',
        CHART,
        ...required,
        '--set',
        'replica.count=null,gateway.count=2,master.count=1',
      )
      const pods = await podsOf('drover', 4)
      for (const role of ['master', 'replica', 'gateway']) {
        const count = pods.filter(({ metadata }) => metadata.labels[ROLE] === role).length
        await waitFor(`the budget of ${role}`, WAIT_MS, async () => {
          return (await get('pdb', `drover-${role}`)).status.expectedPods === count || undefined
        })
      }
      await using running = new AsyncDisposableStack()
      await Promise.all(brokers.map((broker) => broker.start()))
      const members = processesOf(pods, (await get('configmap', 'drover')).data['drover.yaml'], dir)
      await Promise.all(
        members.map(({ process }) => running.adopt(process, (it) => it.stop()).start(WAIT_MS)),
      )
      for (const { probeUrls, urlOf } of members) {
        for (const url of probeUrls)
          await waitFor(url, WAIT_MS, async () => (await fetch(url)).ok || undefined)
        assert.match(await (await fetch(urlOf('metrics', '/metrics'))).text(), /^drover_/m)
      }
      const head = await anvil.headNumber()
      for (const { urlOf } of members.filter(({ role }) => role === 'gateway'))
        await waitFor('a new block', WAIT_MS, async () => {
          return Number(await result(urlOf('rpc'), 'eth_blockNumber', [])) > head || undefined
        })
    },
  )

  await t.test('leaves the number of replicas to an autoscaler through an upgrade', async () => {
    await kubectl('scale', 'statefulset', 'drover-replica', '--replicas', '4')
    const values = 'replica.count=null,config.replica.stateHistory=1000'
    await helm('upgrade', 'drover', CHART, ...required, '--set', values)
    assert.equal((await get('statefulset', 'drover-replica')).spec.replicas, 4)
    assert.equal((await get('statefulset', 'drover-gateway')).spec.replicas, 3)
  })
})
