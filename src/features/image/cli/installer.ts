/** Decides by where this process runs whether the commands concern an installation from the image. */

import { existsSync } from 'node:fs'
import type { Installer } from '../../../cli/feature.ts'
import { imageMarkerPath, isInInstalledContainer } from '../layout.ts'

export const launch: Installer['launch'] = async (command, args) => {
  if (isInInstalledContainer)
    return void (await (await import('./setup.ts')).beginSetup(command, args))
  if (!existsSync(imageMarkerPath)) return undefined
  return (await import('./launcher.ts')).launchSetup(command, args)
}

export const findService: Installer['findService'] = async (features) =>
  isInInstalledContainer
    ? (await import('./container-service.ts')).createContainerService(features)
    : undefined

export const planTakeover: Installer['planTakeover'] = async () => {
  const { planTakeoverFromImage, takeOverFromPackage } = await import('./other-installation.ts')
  return isInInstalledContainer ? takeOverFromPackage : planTakeoverFromImage()
}
