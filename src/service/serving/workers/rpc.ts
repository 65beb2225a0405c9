/** Entry file of an RPC thread. It runs the roles that the main thread adds: a gateway worker, a replica's handler, or both. */
import { type MessagePort, workerData } from 'node:worker_threads'
import { Channel } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { assert } from '#base/lib/assert.ts'
import { faultCode } from '#base/lib/fault.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { type RunningRole, runRole, type ServeRole, type SharedByRoles } from '#service/serving/role.ts'
import type { ControlMethods, Role, RpcThreadData } from '#service/serving/rpc-threads.ts'

const LOADERS = {
  gateway: async () => (await import('#service/gateway/rpc-role.ts')).serveGateway,
  replica: async () => (await import('#service/replica/rpc-role.ts')).serveReplica,
} satisfies Record<Role, () => Promise<ServeRole>>

const { roles, control } = workerData as RpcThreadData

// A read of a damaged store throws wherever it is, also in a timer. Its replica is being stopped by then
// (`repair/damage-alarm.ts`), and the gateway must go on.
process.on('uncaughtException', (error) => {
  if (faultCode(error) !== 'store/damaged') throw error
})

await runThread('rpc', async ({ scope }) => {
  installPrebuiltWasm()
  const code = new Map<Role, ServeRole>()
  for (const role of roles) code.set(role, await LOADERS[role]())

  const shared: SharedByRoles = { localReplica: undefined }
  const running = new Map<Role, RunningRole>()
  scope.defer(async () => {
    for (const role of roles) await running.get(role)?.stop()
    control.close()
  })

  const addRole = (role: Role, port: MessagePort): void => {
    const serve = code.get(role)
    assert(serve !== undefined, 'a thread has loaded the code of its roles')

    const started = runRole(serve, port, shared)
    running.set(role, started)
    scope.spawn(`run the ${role}`, () => started.ended)
  }

  new Channel<ControlMethods>(createMailbox(control)).serve({
    ping() {},
    addRole: ({ role, port }) => addRole(role, port),
    removeRole: async (role) => running.get(role)?.stop(),
  })
})
