/** The Helm chart against a real API server without nodes. test/containers/ runs its pods, and the Compose file. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { GATEWAYS_MAX } from '#gateway/head/leases/coordinator.ts'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { PROCESS_OPTIONS } from '#service/cluster-file/layout.ts'
import { optionsFor } from '#service/cluster-file/machine.ts'
import { startControlRig } from '#test/e2e/control/rig.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { KUBERNETES, needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { parseYaml } from '#tools/lib/yaml.ts'
import { startControlPlane } from './api-server.ts'

interface Pod {
  readonly metadata: Record<'labels' | 'annotations', Record<string, string>>
  readonly spec: {
    readonly containers: readonly {
      readonly name: string
      readonly args: readonly string[]
      readonly resources: { readonly requests?: { readonly cpu?: string; readonly memory?: string } }
    }[]
  }
}

const WAIT_MS = 180_000
const CHART = join(ROOT, 'deploy', 'helm', 'drover')
const DEFAULTS = parseYaml(readFileSync(join(CHART, 'values.yaml'), 'utf8'))
const ROLE = 'app.kubernetes.io/component'
const CONFIG = 'drover/config'
const ALL = 'gateway master on-demand replica retain'
const GATEWAYS = 3
const FIXED = /would interrupt the service/
const VOLUME = /--cascade=orphan/

/** What an operator can set on a running release, and either Helm's refusal or the roles that restart. */
const CHANGES: Readonly<Record<string, RegExp | string>> = {
  'image.repository=other,image.tag=1,image.pullPolicy=Always,image.pullSecrets[0].name=a': ALL,
  'env[0].name=A,envFrom[0].secretRef.name=a,serviceAccountName=a': ALL,
  'extraVolumes[0].name=a,extraVolumeMounts[0].name=a': ALL,
  'existingSecret=other': FIXED,
  'existingTlsSecret=tls': FIXED,
  'allowDowntime=true,existingTlsSecret=tls': ALL,
  'config.cluster=other': FIXED,
  'config.chain=sepolia': FIXED,
  'config.minFreeDisk=1GiB': ALL,
  'config.feed.kafka={k3:9092}': FIXED,
  'config.feed.kafka={k2:9092,k3:9092}': ALL,
  'config.feed.generation=2': FIXED,
  'config.feed.embedded=a:1': /not supported/,
  'config.control.etcd={http://e3:2379}': FIXED,
  'config.control.etcd={http://e2:2379,http://e3:2379}': 'gateway',
  'config.master.client=ws://other': 'master',
  'config.master.genesis=/genesis.json': FIXED,
  'config.replica.rpcThreads=4': 'on-demand replica',
  'config.replica.trie=true': 'replica',
  'config.replica.port=1': /config\.replica\.port is not/,
  'config.replica.state=on-demand': /set onDemand\.count/,
  'config.replica.serve=index': /set onDemand\.count/,
  'config.gateway.drainTimeout=9s,config.gateway.port=9545': 'gateway',
  'config.gateway.group=other': FIXED,
  'config.gateway.httpsCert=/cert.pem': FIXED,
  'config.snapshots.url=s3://other': 'master replica retain',
  'config.snapshots.every=1h': 'replica retain',
  'config.snapshots.retentionTime=2d': 'retain',
  'master.count=0': /minimum/,
  'replica.count=0': /minimum/,
  'gateway.count=0': FIXED,
  'gateway.inReplicas=true': 'replica',
  'master.count=3,replica.count=3,gateway.count=2,onDemand.count=2': '',
  'master.resources.requests.cpu=2,onDemand.resources.requests.cpu=1': 'master on-demand',
  'replica.resources.requests.cpu=1,gateway.resources.requests.cpu=2': 'gateway replica',
  'master.persistence.size=20Gi': VOLUME,
  'gateway.persistence=null': VOLUME,
  'replica.persistence.storageClass=other': VOLUME,
  'replica.basePersistence.size=1Ti': VOLUME,
  'replica.persistence=null': /set onDemand\.count/,
  'replica.autoscaling.enabled=true,onDemand.autoscaling.enabled=true,gateway.autoscaling.enabled=true': '',
  'snapshots.dedicated=true': 'replica snapshot',
  'snapshots.resources.requests.cpu=1': 'replica retain',
  'service.port=80': FIXED,
  'service.type=LoadBalancer,service.annotations.a=b': '',
  'networkPolicy.enabled=false,networkPolicy.callers[0].podSelector.matchLabels.a=b,networkPolicy.monitoring=null':
    '',
  'serviceMonitor.enabled=true,serviceMonitor.interval=9s,serviceMonitor.labels.a=b': '',
}

/** Lists the paths of the defaults, down to this depth. */
function pathsOf(values: object, depth: number): string[] {
  return Object.entries(values).flatMap(([key, value]) => {
    const inner = depth > 1 && value.constructor === Object ? pathsOf(value, depth - 1) : []
    return [key, ...inner.map((path) => `${key}.${path}`)]
  })
}

test('the Helm chart', needs('kubernetes', 'etcd'), async (t) => {
  await using stack = new AsyncDisposableStack()
  const dir = stack.adopt(mkdtempSync(join(tmpdir(), 'drover-helm-')), (it) =>
    rmSync(it, { recursive: true }),
  )
  const etcd = stack.use(await startControlRig('etcd', { count: 1 }))
  const etcdUrls = etcd.members.map(({ port }) => `http://127.0.0.1:${port}`)
  const { kubectl, helm } = stack.use(await startControlPlane(dir, etcdUrls))
  const get = async (...what: readonly string[]) => JSON.parse(await kubectl('get', ...what, '-o', 'json'))
  const podsOf = (release: string, count: number): Promise<Pod[]> =>
    waitFor(`${count} pods`, WAIT_MS, async () => {
      const { items } = await get('pods', '-l', `app.kubernetes.io/instance=${release}`)
      return items.length === count ? items : undefined
    })
  const valuesFile = (values: object): string[] => {
    const path = join(dir, `${crypto.randomUUID()}.json`)
    writeFileSync(path, JSON.stringify(values))
    return ['-f', path]
  }
  const minimal = valuesFile({
    config: {
      feed: { kafka: ['k1:9092', 'k2:9092'] },
      control: { etcd: ['http://e1:2379', 'http://e2:2379'] },
      snapshots: { url: 's3://bucket' },
    },
  })
  // Most cases have dedicated gateways, so that each role has pods of its own.
  const required = [...minimal, ...valuesFile({ gateway: { count: GATEWAYS } })]
  const render = (...more: readonly string[]) => helm('template', 'drover', CHART, ...more)
  // No kubelet would run the hook.
  const upgrade = (change: string, ...more: readonly string[]) =>
    helm('upgrade', '--install', '--no-hooks', 'drover', CHART, ...required, `--set=${change}`, ...more)
  const dryRun = async (change: string) => {
    const { manifest } = JSON.parse(await upgrade(change, '--dry-run=server', '--output=json'))
    const objects = (manifest as string).split(/^---$/m).map((text) => parseYaml(text))
    const pods: Pod[] = objects.flatMap((object) => object?.spec?.template ?? [])
    return new Map(pods.map((pod) => [pod.metadata.labels[ROLE], pod]))
  }

  await t.test('says what is missing', async () => {
    await assert.rejects(render(), /set config\.feed\.kafka/)
    await assert.rejects(render('--set', 'config.feed.kafka={k:9092}'), /set config\.control\.etcd/)
    await render('--set', 'config.feed.kafka={k:9092},gateway.count=1')
    for (const several of [
      'gateway.count=null',
      'gateway.count=1,gateway.inReplicas=true',
      'gateway.count=1,gateway.autoscaling.enabled=true',
    ])
      await assert.rejects(
        render('--set', `config.feed.kafka={k:9092},${several}`),
        /set config\.control\.etcd/,
      )
  })

  await t.test('refuses an autoscaler that cannot settle', async () => {
    const renderScaled = (role: string, change: string) =>
      render(...required, `--set=${role}.autoscaling.enabled=true,${change}`)
    for (const role of ['replica', 'onDemand', 'gateway']) {
      const cpu = `${role}.resources.requests.cpu`
      await renderScaled(role, `${cpu}=0.25`)
      for (const [change, refusal] of [
        [`${role}.autoscaling.minReplicas=30`, /above maxReplicas/],
        [`${cpu}=50m`, /aims at 30m .* never be removed/],
        [`${cpu}=null`, /aims at 0m/],
        [
          `${cpu}=null,${role}.resources.limits.cpu=500m,${role}.autoscaling.targetCPUUtilizationPercentage=95`,
          /CPU limit/,
        ],
      ] as const)
        await assert.rejects(renderScaled(role, change), refusal, change)
    }

    // Two idle pods become one only below half of the target.
    const small = 'onDemand.resources.requests.cpu=200m'
    await assert.rejects(renderScaled('onDemand', small), /aims at 120m .* at least 150m/)
    await renderScaled('onDemand', `${small},onDemand.autoscaling.minReplicas=2`)

    const twoCores = 'gateway.resources.requests.cpu=2'
    await assert.rejects(renderScaled('gateway', twoCores), /one core at most/)
    await renderScaled('gateway', `${twoCores},config.gateway.processes=2`)
    await assert.rejects(renderScaled('gateway', 'gateway.autoscaling.minReplicas=1'), /minimum/)
    for (const role of ['gateway', 'replica']) {
      const sized = (pods: number) => `gateway.count=0,${role}.autoscaling.maxReplicas=${pods}`
      await renderScaled(role, sized(GATEWAYS_MAX))
      await assert.rejects(renderScaled(role, sized(GATEWAYS_MAX + 1)), /a gateway group has at most/)
    }
  })

  await t.test('refuses an unknown key and a wrong type at every level', async () => {
    const valueAt = (path: string) => path.split('.').reduce((value, key) => value[key], DEFAULTS)
    const paths = pathsOf(DEFAULTS, 3)
    const leaves = paths.filter((path) => !paths.some((other) => other.startsWith(`${path}.`)))
    const mappings = paths.filter((path) => !leaves.includes(path))
    for (const [all, mistake] of [
      [mappings, (path: string) => `${path}.typo=a`],
      [leaves, (path: string) => `${path}=${typeof valueAt(path) === 'boolean' ? 'a' : true}`],
    ] as const) {
      const refusal = await render(...required, `--set=typo=1,${all.map(mistake)}`).catch(String)
      assert.match(refusal, /at '': additional properties 'typo'/)
      for (const path of all)
        assert.match(refusal, new RegExp(`at '/${path.replaceAll('.', '/')}(/typo)?': (?!validation failed)`))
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
      onDemand: { count: 1, autoscaling: { enabled: true } },
      gateway: { autoscaling: { enabled: true } },
      networkPolicy: { callers: peers },
      serviceMonitor: { enabled: true, labels: { release: 'prometheus' } },
    })
    await helm('lint', '--strict', CHART, ...required, ...values)
    const manifests = join(dir, 'all.yaml')
    writeFileSync(manifests, await helm('template', 'all', '--no-hooks', CHART, ...required, ...values))
    await kubectl('apply', '--validate=strict', '--warnings-as-errors', '-f', manifests)
    // An autoscaler without metrics still keeps its minimum.
    const pods = await podsOf('all', 2 + 2 + 1 + 3 + 1 + 1)
    for (const { metadata, spec } of pods) {
      const args = spec.containers.flatMap((container) => container.args)
      for (const arg of ['create', '--serve=none'])
        assert.equal(args.includes(arg), metadata.labels[ROLE] === 'snapshot', arg)
    }
    const containers = new Map(
      pods.flatMap(({ metadata, spec }) =>
        spec.containers.map(
          (one) =>
            [
              `${metadata.labels[ROLE]}/${one.name}`,
              { ...one, file: metadata.annotations[CONFIG] ?? '' },
            ] as const,
        ),
      ),
    )
    assert.equal(containers.size, 7)
    for (const [name, { file, ...container }] of containers) {
      const { args, resources } = container
      assert.equal(JSON.stringify(container).includes('/run/geth'), name === 'master/master', name)
      assert.equal(JSON.stringify(container).includes('drover-base'), /^(replica|snapshot)/.test(name), name)
      assert.ok(resources.requests?.cpu && resources.requests.memory)
      const path = join(dir, 'drover.yaml')
      writeFileSync(path, file.replace('${POD_INDEX}', '0'))
      const words = args.map((arg) => arg.replace('$(POD_IP)', '10.0.0.1').replace('$(POD_NAME)', 'pod'))
      const { code, output } = await DroverProcess.run('config', 'show', '--config', path, ...words)
      assert.equal(code, 0, output)
      assert.equal(output.includes('s3://bucket/prefix'), !/^(gateway|on-demand)/.test(name), name)
    }
    const { spec } = await get('networkpolicy', 'all-drover')
    assert.deepEqual(spec.ingress[1], { from: peers, ports: [{ port: 'rpc', protocol: 'TCP' }] })
  })

  await t.test('runs the gateways with the replicas, unless the release has dedicated ones', async () => {
    const apply = (change: string) =>
      helm('upgrade', '--install', '--no-hooks', 'one', CHART, ...minimal, `--set=${change}`)
    const layout = async () => {
      const { items } = await get('statefulset', '-l', 'app.kubernetes.io/instance=one')
      const templates: Pod[] = items.map((one: { spec: { template: Pod } }) => one.spec.template)
      const serving = templates.filter(({ spec }) => spec.containers[0]?.args[0] === 'gateway')
      const { spec } = await get('service', 'one-drover')
      return [serving.map(({ metadata }) => metadata.labels[ROLE]).join(' '), spec.selector[ROLE]]
    }

    await apply('gateway.extraVolumes[0].name=keys,gateway.extraVolumes[0].secret.secretName=keys')
    assert.deepEqual(await layout(), ['replica', 'replica'])
    const { template } = (await get('statefulset', 'one-drover-replica')).spec
    assert.ok(template.spec.volumes.some(({ name }: { name: string }) => name === 'keys'))
    const { control, gateway } = parseYaml(template.metadata.annotations[CONFIG])
    assert.deepEqual([control.etcd.length, gateway.rpcThreads], [2, undefined])

    await assert.rejects(apply('gateway.count=3'), FIXED)
    await apply('gateway.count=3,gateway.inReplicas=true')
    assert.deepEqual(await layout(), ['gateway replica', undefined])
    await apply('gateway.count=auto')
    assert.deepEqual(await layout(), ['gateway', 'gateway'])

    await assert.rejects(apply('gateway.count=0'), FIXED)
    await apply('gateway.inReplicas=true')
    await apply('gateway.count=0')
    assert.deepEqual(await layout(), ['replica', 'replica'])
    await helm('uninstall', 'one')
  })

  await upgrade('allowDowntime=false')
  await podsOf('drover', 2 + 2 + 3 + 1)

  await t.test('refuses each change of a release, or restarts only the roles that it concerns', async () => {
    const changed = Object.keys(CHANGES).flatMap((change) => change.split(','))
    for (const path of pathsOf(DEFAULTS, 2))
      assert.ok(
        changed.some((one) => one.startsWith(path)),
        `${path} needs a row`,
      )
    const before = await dryRun('allowDowntime=false')
    for (const [change, expected] of Object.entries(CHANGES))
      if (typeof expected === 'string') {
        const restarted = [...(await dryRun(change))].flatMap(([role, pod]) =>
          JSON.stringify(pod) === JSON.stringify(before.get(role)) ? [] : role,
        )
        assert.equal(restarted.map(String).sort().join(' '), expected, change)
      } else await assert.rejects(dryRun(change), expected, change)
  })

  await t.test('gives each role the options that it would get from the whole file', async () => {
    const change = 'config.snapshots.s3Endpoint=http://s3,config.logLevel=debug,config.replica.trie=true'
    const hook = await render(...required, `--set=${change}`, '--show-only=templates/check-config.yaml')
    const pods = await dryRun(change)
    for (const role of ['master', 'replica', 'gateway'] as const) {
      const optionsOf = (pod: Pod | undefined) => {
        const where = { path: '/drover.yaml', environment: { POD_INDEX: '0' } }
        const file = parseClusterFile(pod?.metadata.annotations[CONFIG] ?? '', where)
        const options = optionsFor(role, { file, machine: undefined })
        return Object.values(PROCESS_OPTIONS[role]).map(({ flag }) => `${flag}=${options[flag]?.text}`)
      }
      assert.deepEqual(optionsOf(pods.get(role)), optionsOf(parseYaml(hook)))
    }
  })

  await t.test('refuses to stop the last ready pod of a role', async () => {
    const setReady = (pod: string) => {
      const status = JSON.stringify({ status: { conditions: [{ type: 'Ready', status: 'True' }] } })
      return kubectl('patch', 'pod', pod, '--subresource=status', '--patch', status)
    }
    for (const role of ['master', 'replica', 'gateway']) {
      const count = role === 'gateway' ? GATEWAYS : DEFAULTS[role].count
      const rollout = `${role}.podAnnotations.a=b`
      const removal = `${role}.count=${count - 1}`
      await setReady(`drover-${role}-${count - 1}`)
      for (const change of [rollout, removal])
        await assert.rejects(dryRun(change), new RegExp(`would stop drover-${role}-${count - 1} `))
      await dryRun(`${rollout},${role}.count=${count + 1}`)
      await dryRun(`${removal},allowDowntime=true`)
      await setReady(`drover-${role}-0`)
      for (const change of [rollout, removal]) await dryRun(change)
    }
  })

  await t.test('changes a volume after the command that it names', async () => {
    const change = 'gateway.persistence.size=2Gi'
    const [, command = ''] = /`kubectl (.*?)`/.exec(await upgrade(change).catch(String)) ?? []
    for (const next of [change, 'allowDowntime=false']) {
      await kubectl(...command.split(' '))
      await upgrade(next)
    }
  })

  for (const mode of ['--server-side=true', '--server-side=false'])
    await t.test(`keeps the number of pods when an autoscaler takes over, with ${mode}`, async () => {
      const workloads = [
        'statefulset/drover-replica',
        'deployment/drover-on-demand',
        'statefulset/drover-gateway',
      ]
      const counts = async () => (await kubectl('get', ...workloads, '-o=jsonpath={..spec.replicas}')).trim()
      await helm('uninstall', 'drover')
      await upgrade('replica.count=3,onDemand.count=3', mode)
      for (const change of [
        'replica.count=null,onDemand.autoscaling.enabled=true,gateway.autoscaling.enabled=true',
        'replica.autoscaling.enabled=true,onDemand.count=null,gateway.count=null',
      ]) {
        await upgrade(change, mode)
        assert.equal(await counts(), '3 3 3')
      }
      await kubectl('scale', ...workloads, '--replicas=4')
      for (const threads of [3, 4]) {
        await upgrade(
          `replica.count=null,onDemand.count=null,gateway.count=null,config.replica.rpcThreads=${threads},allowDowntime=true`,
          mode,
        )
        assert.equal(await counts(), '4 4 4')
      }
    })
})
