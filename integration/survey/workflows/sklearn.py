import sklearn
from sklearn import datasets, linear_model, model_selection, pipeline, preprocessing
sklearn.set_config(transform_output="pandas")
rows, labels = datasets.make_classification(40, 4, random_state=2)
scaler = preprocessing.StandardScaler()
steps = pipeline.make_pipeline(scaler, linear_model.SGDClassifier(random_state=0))
steps.fit(rows, labels)
print(scaler.transform(rows[:2]))
print(steps[-1].partial_fit(scaler.transform(rows), labels).coef_)
search = model_selection.GridSearchCV(steps, {"sgdclassifier__alpha": [0.01, 1]}, cv=2)
search.fit(rows, labels)
print(search.best_params_, search.score(rows, labels))
