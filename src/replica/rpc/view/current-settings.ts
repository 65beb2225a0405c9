/**
 * Gives an RPC or compute thread the JSON-RPC settings in effect, such as the gas cap. Those that no option
 * sets follow the node's, and so change when a master announces new ones.
 */
import { gasMaxOf, resolveSettings, type SettingsOptions } from '#ethereum/rpc/server/settings.ts'
import type { SharedSettings } from '#store/progress/shared-settings.ts'
import type { RpcContext } from './rpc-context.ts'

export type CurrentSettings = () => Pick<RpcContext, 'settings' | 'gasMax' | 'clientTip'>

/** Returns a function that reads the settings. It is cheap enough to call for each request. */
export function currentSettings(options: SettingsOptions, shared: SharedSettings): CurrentSettings {
  const clientTip: RpcContext['clientTip'] = (block) => shared.suggestedTip(block)
  let revision: number | undefined
  let current: ReturnType<CurrentSettings>

  return () => {
    if (revision !== shared.revision()) {
      revision = shared.revision()
      const settings = resolveSettings(options, shared.learned())
      current = { settings, gasMax: gasMaxOf(settings), clientTip }
    }
    return current
  }
}
