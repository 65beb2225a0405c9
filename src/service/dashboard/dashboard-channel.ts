/**
 * The IPC protocol between `drover dev` and its dashboard. `drover dev` announces its *capabilities*, the
 * faults that it can inject, and the dashboard sends commands to trigger them. Only a child process of
 * `drover dev` has this channel.
 */
import type { DevCapabilities } from '#cluster/status/contract.ts'
import type { DevControl, DevCommand } from '#cluster/status/page/dev-commands.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'

/** The methods that the dashboard serves. */
interface DashboardMethods {
  announce(capabilities: DevCapabilities): void
}

/** The methods that `drover dev` serves. */
interface DevMethods {
  /** Requests the capabilities. A dashboard calls it when it starts. */
  subscribe(): void
  execute(command: DevCommand): Promise<void>
}

/**
 * Attaches the dashboard's end of the channel.
 *
 * @returns a getter for the capabilities and the function that sends a command. It returns undefined until
 * `drover dev` has announced its capabilities
 */
export function connectDevControl(mailbox: ChannelMailbox): () => DevControl | undefined {
  const dev = new Channel<DashboardMethods, DevMethods>(mailbox)
  const execute: DevControl['execute'] = (command) => dev.request('execute', command)

  let control: DevControl | undefined
  dev.serve({
    announce(capabilities) {
      control = { capabilities, execute }
    },
  })
  dev.notify('subscribe', undefined)

  return () => control
}

/**
 * Attaches the `drover dev` end of the channel: sends the capabilities, again after each restart of the
 * dashboard and after each command, and executes the commands that it receives one at a time.
 */
export function serveDevCommands(
  mailbox: ChannelMailbox,
  capabilities: () => DevCapabilities,
  execute: (command: DevCommand) => Promise<void>,
): void {
  const dashboard = new Channel<DevMethods, DashboardMethods>(mailbox)
  const announce = (): void => dashboard.notify('announce', capabilities())

  let previous = Promise.resolve()
  dashboard.serve({
    subscribe: announce,
    execute(command) {
      const run = () => execute(command).finally(announce)
      previous = previous.then(run, run)
      return previous
    },
  })

  announce()
}
