/**
 * The member of Drover's own control store, a Raft cluster, that a gateway with `--control-datadir` runs in
 * its own process.
 */
import { preparePort, type ProcessPort } from '#service/runtime/ports/port.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { identifyMember, maintainMembership } from '#cluster/control/client/bootstrap.ts'
import { recoverMemberId } from '#cluster/control/server/disk/data-dir.ts'
import { faultCode, hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import { USUAL_PORTS } from '#cluster/net/options.ts'
import { connectToMembers, type MemberValues, prepareMember } from './member.ts'
import { controlOptionError, parseAddress } from '#service/options/roles/control.ts'

/**
 * The longest that a new gateway delays its start to become a voter of the store. It can also serve without a
 * vote.
 */
const JOIN_MS_MAX = 10_000

export interface EmbeddedMember {
  /** The gateway's internal port, which the member shares. */
  readonly port: ProcessPort
  /** Waits briefly until a new member has become a voter, if the store needs one. */
  untilJoined(): Promise<void>
}

/**
 * Opens the gateway's internal port and starts a member there, until the scope closes. The member's tasks run
 * in a separate scope, so its failure does not stop the gateway.
 *
 * @throws Fault options/*, net/port-in-use, control/locked
 */
export async function startEmbeddedMember(
  values: MemberValues & { readonly control: string | undefined },
  scope: Scope,
): Promise<EmbeddedMember> {
  if (values.control === undefined || values.control.includes('://'))
    throw controlOptionError(
      '--control-datadir requires --control with the addresses of the gateways that embed a member',
    )
  const listed = values.control.split(',').map(parseAddress)

  const { runtime, start } = prepareMember(values)
  const { log, clock, random } = runtime

  // Closing rethrows the scope's failure, which is ignored here because the handler below logs it.
  const stop = (): Promise<void> => runtime.scope.close().catch(() => {})
  // Log before closing, because closing waits for the disk, which may hang.
  void runtime.scope.failed.catch((error: unknown) => {
    logFailure(error, values, runtime)
    return stop()
  })

  // Open the port in the caller's scope, so that the gateway keeps it if the member fails.
  const role = { kind: 'group', name: 'the gateway', services: ['control', 'head-switch'] } as const
  const listen = values.listen ?? `127.0.0.1:${USUAL_PORTS.gateway}`
  const port = await preparePort(role, { ...values, listen }, { ...runtime, scope })()
  scope.defer(stop)

  const candidate = { address: port.address, listed }
  if (!listed.includes(port.address))
    log.warn(
      'this gateway will not become a voter of the control store, because --control does not list its address',
      { address: port.address },
    )

  // Start the member. It keeps the id that its directory has. A new one may have to wait for the other
  // gateways.
  const bootstrap = connectToMembers(`gateway ${port.address}`, port, runtime)
  const settled = Promise.withResolvers<void>()
  const damaged = Promise.withResolvers<void>()
  let isNew = false
  const starting = start(port, {
    candidate,
    bootstrap,
    onDamage: damaged.resolve,
    async identify(disk) {
      const storedId = await recoverMemberId(disk)
      isNew = storedId === undefined
      return identifyMember({ ...candidate, storedId }, { ...bootstrap, random }, runtime.scope.signal)
    },
  })

  // `settled` resolves once the store has a leader and needs no change of membership from this member. Only a
  // new member waits for that.
  let joined = Promise.resolve()
  try {
    // Stop waiting if the member's files are damaged, so that the gateway can serve until they are repaired.
    const started = await Promise.race([starting, damaged.promise])
    if (started && isNew) joined = settled.promise

    runtime.scope.spawn('maintain the membership', async (signal) => {
      const { id } = await starting
      await maintainMembership({ ...candidate, id }, { ...bootstrap, onSettled: settled.resolve }, signal)
    })
  } catch (error) {
    // After a disk error, the gateway starts without its member. Any other error fails the start.
    await stop()
    if (!hasFaultCode(error, ['disk/failed', 'disk/full'])) throw error
    logFailure(error, values, runtime)
  }

  return { port, untilJoined: () => Promise.race([joined, clock.sleep(JOIN_MS_MAX)]) }
}

/** Logs that the member has failed, and what the operator should do about it. */
function logFailure(error: unknown, { controlDataPath }: MemberValues, { log }: Runtime): void {
  const code = faultCode(error)
  log.error('embedded control store member failed; the gateway continues without it', {
    directory: controlDataPath,
    code,
    error: messageOf(error),
    remedy:
      code === 'control/data-lost'
        ? 'if the other members have a quorum, delete the directory and restart the gateway'
        : 'fix the cause and restart the gateway, keeping the directory',
  })
}
