// The types of the names that prebuilt.js gives to the scripts that follow it.

type App = import('@jupyterlab/application').JupyterFrontEnd;
type NotebookPanel = import('@jupyterlab/notebook').NotebookPanel;
type Kernel = import('@jupyterlab/services').Kernel.IKernelConnection;

interface Lab {
  application: typeof import('@jupyterlab/application');
  apputils: typeof import('@jupyterlab/apputils');
  coreutils: typeof import('@jupyterlab/coreutils');
  mainmenu: typeof import('@jupyterlab/mainmenu');
  notebook: typeof import('@jupyterlab/notebook');
  rendermime: typeof import('@jupyterlab/rendermime');
  services: typeof import('@jupyterlab/services');
  signaling: typeof import('@lumino/signaling');
  statusbar: typeof import('@jupyterlab/statusbar');
  ui: typeof import('@jupyterlab/ui-components');
  widgets: typeof import('@lumino/widgets');
}

declare function element<Tag extends keyof HTMLElementTagNameMap>(
  tag: Tag,
  attributes: Record<string, string>,
  ...children: (Node | string)[]
): HTMLElementTagNameMap[Tag];
declare function kernel_of(notebook: NotebookPanel | null): Kernel | null | undefined;
declare function on_kernels(notebook: NotebookPanel, follow: (kernel: Kernel) => void): void;
declare function requester(services: Lab['services'], app: App): (path: string, body?: object) => Promise<unknown>;
declare function offer(extension: string, make: (lab: Lab) => import('@jupyterlab/application').JupyterFrontEndPlugin<void>): void;
