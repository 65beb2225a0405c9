/**
 * Stands in for a kubelet: runs the first container of each pod as a process on a loopback address of its own, with the
 * pod's arguments and the chart's cluster file.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseYaml } from '#tools/yaml.ts'
import { DroverProcess } from '#test/support/drover-process.ts'

export interface Pod {
  readonly metadata: { readonly name: string; readonly labels: Readonly<Record<string, string>> }
  readonly spec: { readonly containers: readonly Container[] }
}

interface Container {
  readonly name: string
  readonly args: readonly string[]
  readonly ports?: readonly { readonly name: string; readonly containerPort: number }[]
  readonly resources: { readonly requests?: { readonly cpu?: string; readonly memory?: string } }
  readonly startupProbe?: Probe
  readonly livenessProbe?: Probe
  readonly readinessProbe?: Probe
}

interface Probe {
  readonly httpGet: { readonly path: string; readonly port: string }
}

/** Prepares the process of each pod, without starting it. */
export function processesOf(pods: readonly Pod[], clusterFile: string, dir: string) {
  const addressOf = (pod: Pod): string => `127.77.0.${pods.indexOf(pod) + 1}`
  const resolveService = (seed: string): string[] => {
    const [service, port] = seed.split(':')
    const selected = pods.filter(({ metadata }) => metadata.name.replace(/-\d+$/, '') === service)
    return selected.map((pod) => `${addressOf(pod)}:${port}`)
  }
  const secretFile = join(dir, 'secret')
  writeFileSync(secretFile, crypto.randomUUID())
  return pods.map((pod) => {
    const container = pod.spec.containers[0] as Container
    const address = addressOf(pod)
    const variables: Readonly<Record<string, string>> = { POD_NAME: pod.metadata.name, POD_IP: address }
    const portOf = (name: string) => container.ports?.find((port) => port.name === name)?.containerPort
    const urlOf = (port: string, path = ''): string => `http://${address}:${portOf(port)}${path}`
    const datadir = join(dir, pod.metadata.name)
    const file = parseYaml(clusterFile.replaceAll('0.0.0.0', address)) as { readonly join: readonly string[] }
    const path = join(datadir, 'drover.yaml')
    mkdirSync(datadir)
    writeFileSync(
      path,
      JSON.stringify({ ...file, datadir, secretFile, join: file.join.flatMap(resolveService) }),
    )
    const process = new DroverProcess(
      ...container.args.map((arg) =>
        arg.replaceAll(/\$\((\w+)\)/g, (_, name: string) => variables[name] ?? ''),
      ),
      // A pod has a network namespace of its own, so the wildcard address is its own address.
      ...['--config', path, '--host', address, '--listen', `${address}:${portOf('internal')}`],
    )
    const probes = [container.startupProbe, container.livenessProbe, container.readinessProbe]
    return {
      role: container.name,
      process,
      urlOf,
      probeUrls: probes.map((probe) => urlOf(probe?.httpGet.port ?? '', probe?.httpGet.path)),
    }
  })
}
