// Names the page's uploads, so that the gateway does not mix them with another page's. Shows the gateway's notices about files.
offer('nbos-status', ({ apputils }) => ({
  id: 'nbos:saves',
  description: 'Says when a file stays on one node, or may be outdated.',
  activate: ({ serviceManager: { contents } }) => {
    const upload = crypto.getRandomValues(new Uint32Array(4)).join('-');
    const { manager, warning } = apputils.Notification;
    const shown = new Map();
    /**
     * @template {{ path?: string, message?: string } | null} Model
     * @param {Model} model
     */
    const tell = model => {
      for (const notice of model?.message?.match(/^NB(0914|0576): .*/gm) ?? []) {
        if (!manager.has(shown.get(notice))) shown.set(notice, warning(notice, { autoClose: false }));
      }
      return model;
    };
    const [save, get] = [contents.save.bind(contents), contents.get.bind(contents)];
    contents.save = (path, model, ...rest) => save(path, model?.chunk ? /** @type {typeof model} */ ({ ...model, upload }) : model, ...rest);
    contents.get = (...all) => get(...all).then(model => (model.type === 'directory' ? model : tell(model)));
    contents.fileChanged.connect((_, { newValue }) => tell(newValue));
  }
}));
