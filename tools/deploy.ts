/**
 * `node tools/deploy.ts` generates deploy/: a cluster for systemd, Compose and Kubernetes, and its monitoring
 * configuration.
 */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { monitoringFiles } from '#tools/monitoring/files.ts'
import { CLUSTER } from './deploy/command.ts'
import { compose } from './deploy/compose.ts'
import { kubernetes } from './deploy/kubernetes.ts'
import { systemdFiles } from './deploy/systemd.ts'

const files: Record<string, string> = {
  ...systemdFiles,
  'kubernetes.yaml': kubernetes(),
  'compose.yaml': compose(),
  ...monitoringFiles(CLUSTER, {
    gateway: ['gateway:8545'],
    replica: ['replica1:8555', 'replica2:8555'],
    master: ['master1:8640', 'master2:8640'],
  }),
}

const root = join(import.meta.dirname, '..', 'deploy')

function staleFiles(): [path: string, text: string][] {
  return Object.entries(files)
    .map(([name, text]): [string, string] => [join(root, name), text])
    .filter(([path, text]) => !existsSync(path) || readFileSync(path, 'utf8') !== text)
}

/** Returns a message for each file in deploy/ that differs from its generated contents. */
export function checkDeploy(): string[] {
  return staleFiles().map(([path]) => `deploy/${relative(root, path)} is stale: run node tools/deploy.ts`)
}

if (import.meta.main)
  for (const [path, text] of staleFiles()) {
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
  }
