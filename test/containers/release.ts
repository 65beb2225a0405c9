/** Changes and inspects the Helm release of the Kubernetes trial, with the commands that the guide prints. */
import assert from 'node:assert/strict'
import { DocsPage } from '#test/support/docs-page.ts'
import { sh } from './namespaces.ts'
import { commandOf, until } from './steps.ts'

export const GUIDE = new DocsPage('production/containers.md', 'Helm')
export const WORKLOADS = '$(kubectl get statefulset,deployment -l app.kubernetes.io/instance=drover -o name)'

/** The first line of the status while nothing has failed. */
let headline = /^Healthy/

/** Waits until the status reports no problem, apart from the warning of `expectLowRetention`. */
export async function healthy(): Promise<void> {
  await until(printed('drover status'), headline)
}

/**
 * Waits until the status warns that the feed's retention is low, and expects that warning from now on.
 * It lasts until the feed holds an hour of records again, which is longer than a trial.
 */
export async function expectLowRetention(): Promise<void> {
  headline = /^.*: feed retention is low\./
  await healthy()
}

export function printed(words: string): string {
  const step = GUIDE.steps.find(({ command }) => command.includes(words))
  return step?.command ?? assert.fail(`the guide prints no command with "${words}"`)
}

/** Changes some values, keeps those of earlier steps, and waits for the rollout. */
export async function upgrade(changes: string): Promise<void> {
  await sh(`${commandOf(GUIDE, 'apply a change')} --reset-then-reuse-values --set ${changes}`)
  await settle()
}

/** Moves the gateways to this many dedicated pods, or with 0 to the replicas, in the guide's two upgrades. */
export async function moveGateways(count: number): Promise<void> {
  await upgrade('gateway.inReplicas=true,gateway.count=2')
  await upgrade(`gateway.inReplicas=false,gateway.count=${count}`)
  await healthy()
}

/** Waits until each workload has only ready pods of its newest revision. */
export async function settle(): Promise<void> {
  await until(`for one in ${WORKLOADS}; do kubectl rollout status --timeout=1m $one; done`)
  await until('kubectl get pods -o jsonpath={..deletionTimestamp}', /^$/)
}

export async function podsOf(role: string): Promise<string[]> {
  const selector = `app.kubernetes.io/component=${role}`
  return (await sh(`kubectl get pods -l ${selector} -o jsonpath={.items[*].metadata.name}`)).split(' ')
}

export function metricsOf(pod: string): string {
  const port = pod.includes('gateway') ? 8611 : 8555
  return `kubectl get --raw /api/v1/namespaces/default/pods/${pod}:${port}/proxy/metrics`
}

export async function metricOf(pod: string, name: string): Promise<number> {
  return Number(new RegExp(`^${name} (\\S+)`, 'm').exec(await until(metricsOf(pod)))?.[1])
}
