import torch
import torchmetrics
torch.manual_seed(1)
truth = torch.tensor([0, 1, 2, 1, 0, 2])
scores = torchmetrics.MetricCollection([it("multiclass", num_classes=3) for it in (torchmetrics.Precision, torchmetrics.Recall)])
scores.update(torch.rand(6, 3), truth)
scores.update(torch.rand(6, 3), truth)
print(scores.compute())
mean = torchmetrics.MeanMetric()
percent = mean * 100
print(mean(torch.rand(3)), percent.compute())
scores.reset()
print(scores(truth, truth))
