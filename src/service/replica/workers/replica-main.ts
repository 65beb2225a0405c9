/** Entry file of a replica's main thread in a gateway's process (`../local-replica.ts`). */
import { type MessagePort, workerData } from 'node:worker_threads'
import { Channel } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { blockOnDamage, type DamageAlarm } from '#service/repair/damage-alarm.ts'
import type { ReplicaInvocation, ReplicaUrls } from '#service/replica/invocation.ts'
import { prepareReplica } from '#service/replica/replica.ts'
import { type JobReporterMethods, recordJob, separateJobs } from '#service/runtime/telemetry/failing-jobs.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import type { RoleThreads } from '#service/serving/rpc-threads.ts'

export interface ReplicaMainData {
  readonly invocation: ReplicaInvocation
  readonly rpcThreads: number
  readonly damageAlarm: DamageAlarm
  readonly host: MessagePort
}

/** What the process's main thread serves to this one. */
export interface HostMethods {
  opened(urls: ReplicaUrls): void
  /** Asks for a port to each RPC thread, now and whenever one is replaced. */
  connect(): void
  serving(): void
}

export interface ReplicaMainMethods extends JobReporterMethods {
  addRpcThread(thread: { readonly index: number; readonly port: MessagePort }): void
  /** Stops accepting requests, and finishes the open ones. Call it only once the replica serves. */
  drain(noticeMs: number): Promise<void>
}

/** How long an open socket or timer may delay the thread's exit. */
const LINGER_MS = 200

const data = workerData as ReplicaMainData

await runThread('replica', async ({ scope }) => {
  blockOnDamage(data.damageAlarm)
  separateJobs()
  // Stop in order even after a bug, because this thread's exit would terminate the applier, perhaps within a commit.
  process.on('uncaughtException', (error) => scope.spawn('replica', () => Promise.reject(error)))

  const host = new Channel<ReplicaMainMethods, HostMethods>(createMailbox(data.host))
  scope.defer(() => data.host.close())
  host.serve({ recordJob: (result) => recordJob(...result) })

  const { runtime, openPorts } = await prepareReplica(data.invocation)
  scope.spawn('replica', () => runtime.scope.failed)
  scope.defer(() => runtime.scope.close())
  const replica = await openPorts()
  host.notify('opened', replica.urls)

  const rpcThreads: RoleThreads = {
    count: data.rpcThreads,
    connect(onThread) {
      host.serve({ addRpcThread: ({ index, port }) => onThread(index, port) })
      host.notify('connect', undefined)
    },
  }

  // Start in the background, so that the thread can be stopped while it waits for other members.
  runtime.scope.spawn('start', async () => {
    host.serve({ drain: await replica.start(rpcThreads, data.damageAlarm) })
    host.notify('serving', undefined)
  })
})

// The replica's other threads have exited by now. Do not wait for what a failed start has left open.
setTimeout(() => process.exit(), LINGER_MS).unref()
